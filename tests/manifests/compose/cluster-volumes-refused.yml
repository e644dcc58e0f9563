services:
  db:
    image: app
    volumes: ["raw:/data"]
volumes:
  raw:
    driver: ceph
    x-cluster-spec:
      access_mode: {block_volume: {}}
