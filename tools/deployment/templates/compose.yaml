# Replicas redirect clients to the leader by name, so clients must be on the network @{name}_default.
name: "@name"

x-replica: &replica
  build:
    context: @context
    dockerfile: @containerfile
  # The owner of the keys, which nobody else may read.
  user: "@user"
  # For LEFTFOLD_* and the S3 credentials.
  env_file:
    - path: certificates/environment
      required: false
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  shm_size: 128m
  ulimits:
    nofile: 65536
  restart: unless-stopped
  # 10 s for the commands that were accepted, and 600 s for a snapshot.
  stop_grace_period: 630s
  healthcheck:
    test: [CMD, leftfold, status, /data/replica]
    interval: 15s
    start_period: 60s

services:
@services
volumes:
  backups:
@volumes
