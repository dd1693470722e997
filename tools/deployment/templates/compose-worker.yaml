  worker:
    <<: *container
    command: @arguments
    environment:
      LEFTFOLD_CONFIG: /etc/leftfold/leftfold.toml
      LEFTFOLD_TLS_AUTHORITY: /etc/leftfold/ca.pem
    # Its token. Add the secrets that the effects need.
    env_file: certificates/worker.env
    # Longer than --grace-s, after which it hands back the effects that are running.
    stop_grace_period: @{stop_s}s
    tmpfs: [/tmp]
    volumes:
      - ./leftfold.toml:/etc/leftfold/leftfold.toml:ro,z
      - ./certificates/ca.pem:/etc/leftfold/ca.pem:ro,z
