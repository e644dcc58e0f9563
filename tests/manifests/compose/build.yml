services:
  web:
    build:
      context: web
      dockerfile: Dockerfile.prod
      args: {MODE: fast}
      target: prod
      secrets:
        - {source: token, target: npm}
      ssh: {default: }
      additional_contexts: {assets: ../assets}
      platforms: [linux/amd64]
      labels: {team: shop}
      network: host
      no_cache: true
      pull: true
      cache_from: [example/web]
      extra_hosts: ["mirror:10.0.0.1"]
      shm_size: 1gb
      cache_to: [example/cache]
  job:
    platform: linux/arm64
    build:
      dockerfile_inline: FROM scratch
secrets:
  token: {environment: TOKEN}
