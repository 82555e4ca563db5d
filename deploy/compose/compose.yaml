# Three nodes on one machine. docs/operating/docker.md says how to start them.
x-node: &node
  image: diarchy:${DIARCHY_VERSION:?the version of the image, as 'docker images diarchy' prints it}
  command: [agent, -c, /etc/diarchy/node.hcl]
  secrets: [gossip.key, token, signers]
  environment: {DIARCHY_TOKEN_FILE: /run/secrets/token} # for 'docker compose exec n1 diarchy …'
  networks: {default: {aliases: [nodes]}}
  read_only: true
  restart: unless-stopped
  stop_grace_period: 45s # the node hands over its leaderships first
  healthcheck: {test: [CMD, /usr/bin/diarchy, ready, --for, clients], interval: 5s, timeout: 5s, start_period: 60s}

services:
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:7960:7960"]
    volumes: ["n1:/var/lib/diarchy", "./node.hcl:/etc/diarchy/node.hcl:ro"]
  n2:
    <<: *node
    hostname: n2
    ports: ["127.0.0.1:7961:7960"]
    volumes: ["n2:/var/lib/diarchy", "./node.hcl:/etc/diarchy/node.hcl:ro"]
  n3:
    <<: *node
    hostname: n3
    ports: ["127.0.0.1:7962:7960"]
    volumes: ["n3:/var/lib/diarchy", "./node.hcl:/etc/diarchy/node.hcl:ro"]

volumes: {n1: {}, n2: {}, n3: {}}
secrets:
  gossip.key: {file: ./secrets/gossip.key}
  token: {file: ./secrets/token}
  signers: {file: ./secrets/signers}
