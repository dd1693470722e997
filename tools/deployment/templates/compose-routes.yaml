  routes-@number:
    <<: *container
    entrypoint: [uvicorn]
    command: @arguments
    environment:
      LEFTFOLD_CONFIG: /etc/leftfold/leftfold.toml
      LEFTFOLD_CONNECT: "@connect"
      LEFTFOLD_TLS_AUTHORITY: /etc/leftfold/ca.pem
      STATE_DIRECTORY: /data
      UVICORN_SSL_CERTFILE: /etc/leftfold/tls/routes.pem
      UVICORN_SSL_KEYFILE: /etc/leftfold/tls/routes.key
    # Its token. Add the secrets that the routes need.
    env_file: certificates/routes.env
    ports: ["127.0.0.1:@published_port:@port"]
    # Longer than --timeout-graceful-shutdown, after which it cancels the requests that are running.
    stop_grace_period: @{stop_s}s
    healthcheck:
      test: [CMD, python, -Ic, "import socket; socket.create_connection(('127.0.0.1', @port))"]
      interval: 3s
      start_period: 60s
    tmpfs: [/tmp]
    volumes:
      - routes:/data
      - ./leftfold.toml:/etc/leftfold/leftfold.toml:ro,z
      - ./certificates/ca.pem:/etc/leftfold/ca.pem:ro,z
      - ./certificates/routes:/etc/leftfold/tls:ro,z
