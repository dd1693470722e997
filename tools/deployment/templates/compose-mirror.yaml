  mirror-@number:
    <<: *container
    command: [mirror]
    environment:
      LEFTFOLD_CONFIG: /etc/leftfold/leftfold.toml
    # For PGPASSWORD, or the variables in the URL.
    env_file:
      - path: certificates/environment
        required: false
    tmpfs: [/tmp]
    volumes:
      - @host:/data
      - ./leftfold.toml:/etc/leftfold/leftfold.toml:ro,z
