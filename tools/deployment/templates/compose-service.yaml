  @host:
    <<: *replica
    hostname: @host
    environment:
      LEFTFOLD_CONFIG: /etc/leftfold/leftfold.toml
      LEFTFOLD_PEER_ADDRESS: @host:7800
      LEFTFOLD_TLS_CERTIFICATE: /etc/leftfold/tls/@host.pem
      LEFTFOLD_TLS_KEY: /etc/leftfold/tls/@host.key
      TMPDIR: /data
@{ports}    volumes:
      - @host:/data
      - backups:/backups
      - ./leftfold.toml:/etc/leftfold/leftfold.toml:ro,z
      # Mount folders: with a single file, the container would not see it being replaced.
      - ./certificates/replicas/@host:/etc/leftfold/tls:ro,z
      - ./certificates/access:/etc/leftfold/access:ro,z
  @host-metrics:
    <<: *replica
    command: [metrics, /data/replica, --host, 0.0.0.0]
    # It looks at the replica's processes to see whether they run.
    pid: service:@host
    healthcheck: {disable: true}
    volumes:
      - @host:/data:ro
