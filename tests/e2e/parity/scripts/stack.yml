version: "3.8"
services:
  db:
    image: busybox
    command: sh -c 'echo start >>/data/starts; exec sleep inf'
    stop_signal: KILL
    volumes: [data:/data]
    secrets: [word]
    configs: [page]
    deploy:
      labels: {tier: data}
      placement: {constraints: [node.role == manager]}
  agent:
    image: busybox
    command: sleep inf
    stop_signal: KILL
    deploy: {mode: global}
volumes:
  data:
secrets:
  word: {file: ./functions.sh}
configs:
  page: {file: ./functions.sh}
