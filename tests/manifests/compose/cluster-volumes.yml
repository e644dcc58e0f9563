services:
  db:
    image: app
    volumes:
      - data:/data
      - {type: cluster, source: existing, target: /existing}
      - {type: cluster, source: "group:pool", target: /pool}
volumes:
  existing: {external: true}
  data:
    driver: ceph
    driver_opts: {pool: fast}
    labels: {team: a}
    x-cluster-spec:
      group: pool
      availability: pause
      access_mode:
        scope: multi
        sharing: all
        mount_volume: {fs_type: xfs, mount_flags: [noatime]}
      accessibility_requirements:
        requisite: [{segments: {zone: a}}]
        preferred: [{segments: {zone: a}}]
      capacity_range: {required_bytes: 1G, limit_bytes: 2G}
      secrets: [{key: userKey, secret: ceph-key}]
