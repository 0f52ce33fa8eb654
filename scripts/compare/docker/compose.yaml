# The keys of a compose file, one case in each service. See also the file lines.
x-probe: &probe
  image: probe:1
  network_mode: bridge
services:
  plain:
    <<: *probe
    container_name: plain
    restart: unless-stopped
    pull_policy: never
    runtime: runc
    working_dir: /tmp
    labels: {a: b}
    logging: {driver: json-file, options: {max-size: 1m}}
    ulimits: {core: 0, nofile: {soft: 1000, hard: 2000}}
    pids_limit: 50
    stop_signal: SIGINT
    stop_grace_period: 1s
    command: one 'two three' $$HOME $$(HOME) ${FROM_DOTENV} ${UNSET:-default}
    environment: ["A=1", "B=$$(A) $$A $$$$ ${FROM_DOTENV}", FROM_DOTENV, FROM_FILE=key]
    env_file: [quoted.env, {path: missing.env, required: false}, {path: raw.env, format: raw}]
    healthcheck: {test: [CMD, /probe, exit], interval: 5s, timeout: 2s, retries: 2, start_period: 1s}
    deploy: {mode: replicated, replicas: 1, restart_policy: {condition: any}}
  process:
    <<: *probe
    platform: linux
    entrypoint: [/probe, first]
    tty: true
    stdin_open: true
    init: true
    scale: 1
    user: "1000:2000"
    group_add: ["44"]
    read_only: true
    cap_add: [NET_ADMIN]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    sysctls: {net.ipv4.ip_unprivileged_port_start: 80}
    depends_on: {plain: {condition: service_started}}
    healthcheck: {disable: true}
    devices: [{source: /dev/net/tun, target: /dev/net/tun, permissions: rw}]
  host:
    image: probe:1
    network_mode: host
    pid: host
    ipc: host
    uts: host
    cgroup: host
    userns_mode: host
    privileged: true
    devices: ["/dev/zero:/dev/other"]
    command: [/dev/other]
  network:
    image: probe:1
    networks: [back]
    hostname: box
    ports: ["8081:80", {host_ip: 127.0.0.1, published: "5353", target: 53, protocol: udp}]
    expose: [90]
    extra_hosts: ["db:192.0.2.1"]
  names:
    <<: *probe
    dns: 192.0.2.53
    dns_search: a.example
    dns_opt: ["ndots:2"]
  limits:
    <<: *probe
    mem_limit: 64m
    mem_reservation: 32m
    memswap_limit: 64m
    cpus: 0.5
    cpu_shares: 256
  quota:
    <<: *probe
    cpu_quota: 25000
    cpu_period: 100000
  deployed:
    <<: *probe
    deploy: {resources: {limits: {cpus: "0.25", memory: 48M, pids: 60}, reservations: {cpus: "0.1", memory: 16M}}}
  mounts:
    <<: *probe
    command: [/etc/one.conf, /etc/conf.d, /owned, /slave, /memory, /a, /declared, /run/secrets/password]
    tmpfs: /a
    shm_size: 8m
    volumes:
      - ./conf.d/one.conf:/etc/one.conf:ro
      - ./conf.d:/etc/conf.d:ro
      - data:/owned
      - {type: bind, source: /var/lib/records, target: /slave, read_only: true, bind: {propagation: rslave, selinux: z, create_host_path: true}}
      - {type: tmpfs, target: /memory, tmpfs: {size: 1m}}
    configs: [declared]
    secrets: [password]
  key:
    <<: *probe
    user: "1000"
    volumes: ["./private.key:/etc/private.key:ro"]
  readable:
    <<: *probe
    volumes: ["./private.key:/etc/readable.key:ro"]
networks:
  back:
volumes:
  data:
configs:
  declared: {file: conf.d/one.conf}
secrets:
  password: {file: conf.d/sub/two.conf}
