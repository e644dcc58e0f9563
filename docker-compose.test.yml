# Three hosts as containers, each with its own dockerd and its own swarm, on one network with fixed addresses. They borrow
# this machine's /usr, read-only, as their programs: no image is pulled. What makes them a cluster, and proves it:
#
#   scripts/stages/compose.sh           up, test, down
#   scripts/stages/compose.sh --keep    leaves them up and says how to use and remove them
version: "3.7"
x-host: &host
  image: swarmcompose/host
  # Not `privileged: true`, which asks for every capability and is refused where the machine itself lacks one (containers
  # of CI, small virtual machines): all of the list before Linux 5.8, but for SYS_RESOURCE.
  cap_add:
    - CHOWN
    - DAC_OVERRIDE
    - DAC_READ_SEARCH
    - FOWNER
    - FSETID
    - KILL
    - SETGID
    - SETUID
    - SETPCAP
    - LINUX_IMMUTABLE
    - NET_BIND_SERVICE
    - NET_BROADCAST
    - NET_ADMIN
    - NET_RAW
    - IPC_LOCK
    - IPC_OWNER
    - SYS_MODULE
    - SYS_RAWIO
    - SYS_CHROOT
    - SYS_PTRACE
    - SYS_PACCT
    - SYS_ADMIN
    - SYS_BOOT
    - SYS_NICE
    - SYS_TIME
    - SYS_TTY_CONFIG
    - MKNOD
    - LEASE
    - AUDIT_WRITE
    - AUDIT_CONTROL
    - SETFCAP
    - MAC_OVERRIDE
    - MAC_ADMIN
    - SYSLOG
    - WAKE_ALARM
    - BLOCK_SUSPEND
    - AUDIT_READ
  security_opt: ["seccomp:unconfined", "apparmor:unconfined"]
  device_cgroup_rules: ["a *:* rwm"]
  entrypoint: ["/lab/compose-host.sh"]
  tmpfs: ["/run", "/tmp"]
services:
  host1:
    <<: *host
    hostname: host1
    networks: {underlay: {ipv4_address: 10.98.0.11}}
    volumes:
      - /usr:/usr:ro
      - /etc/alternatives:/etc/alternatives:ro
      - /etc/ssl:/etc/ssl:ro
      - ./scripts/lab/compose-host.sh:/lab/compose-host.sh:ro
      - ${SWARM_BIN:-./target/debug/swarm}:/opt/swarm:ro
      - docker1:/var/lib/docker
      - swarm1:/var/lib/swarm
  host2:
    <<: *host
    hostname: host2
    networks: {underlay: {ipv4_address: 10.98.0.12}}
    volumes:
      - /usr:/usr:ro
      - /etc/alternatives:/etc/alternatives:ro
      - /etc/ssl:/etc/ssl:ro
      - ./scripts/lab/compose-host.sh:/lab/compose-host.sh:ro
      - ${SWARM_BIN:-./target/debug/swarm}:/opt/swarm:ro
      - docker2:/var/lib/docker
      - swarm2:/var/lib/swarm
  host3:
    <<: *host
    hostname: host3
    networks: {underlay: {ipv4_address: 10.98.0.13}}
    volumes:
      - /usr:/usr:ro
      - /etc/alternatives:/etc/alternatives:ro
      - /etc/ssl:/etc/ssl:ro
      - ./scripts/lab/compose-host.sh:/lab/compose-host.sh:ro
      - ${SWARM_BIN:-./target/debug/swarm}:/opt/swarm:ro
      - docker3:/var/lib/docker
      - swarm3:/var/lib/swarm
# Volumes, not the container's layer: overlay2 does not work on top of overlay2.
volumes: {docker1: {}, docker2: {}, docker3: {}, swarm1: {}, swarm2: {}, swarm3: {}}
networks:
  underlay:
    driver: bridge
    ipam: {config: [{subnet: 10.98.0.0/24}]}
