# Replicas redirect clients to the leader by name, so clients must be on the network @{name}_default.
# Apply changes with ./release.sh, since `docker compose up` would stop all replicas at once.
name: "@name"

x-container: &container
  # The first replica builds it.
  image: "@name:latest"
  pull_policy: never
  # The owner of the keys, which nobody else may read.
  user: "@user"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped

x-replica: &replica
  <<: *container
  # For LEFTFOLD_* and the S3 credentials.
  env_file:
    - path: certificates/environment
      required: false
  shm_size: 128m
  # 10 s for the web server, 10 s for the commands that were accepted, and 600 s for a snapshot.
  stop_grace_period: 630s
  healthcheck:
    test:
      - CMD
      - python
      - -Ic
      - |
        import socket
        probe = socket.create_connection(("127.0.0.1", 8080))
        probe.sendall(b"GET /readyz HTTP/1.0\r\n\r\n")
        exit(b" 200 " not in probe.recv(16))
    interval: 3s
    start_period: 600s

services:
@services
volumes:
  backups:
@volumes
