  @host:
    <<: *replica
    hostname: @host
    networks:
      default: {aliases: [@host-metrics]}
    environment:
      LEFTFOLD_CONFIG: /etc/leftfold/leftfold.toml
      LEFTFOLD_PEER_ADDRESS: @host:7800
      LEFTFOLD_TLS_CERTIFICATE: /etc/leftfold/tls/@host.pem
      LEFTFOLD_TLS_KEY: /etc/leftfold/tls/@host.key
      LEFTFOLD_METRICS: "9464"
      TMPDIR: /data
@{options}    volumes:
      - @host:/data
      - backups:/backups
      - ./leftfold.toml:/etc/leftfold/leftfold.toml:ro,z
      # Mount folders: with a single file, the container would not see it being replaced.
      - ./certificates/replicas/@host:/etc/leftfold/tls:ro,z
      - ./certificates/access:/etc/leftfold/access:ro,z
