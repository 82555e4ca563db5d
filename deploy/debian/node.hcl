# A single node that only this machine can reach. To begin, as root or a member of the group diarchy:
#
#     systemctl enable --now diarchy
#     export DIARCHY_CA_FILE=/etc/diarchy/local/ca.pem DIARCHY_TOKEN_FILE=/etc/diarchy/local/token
#     diarchy kv put greeting hello --group kv
#
# The secrets in /etc/diarchy/local were made during the installation. They keep the other users
# of this machine out of all three ports.
#
# To make a cluster of several machines, change this file before the first start:
# /usr/share/doc/diarchy/README.md, "You run a cluster", has an example.
# 'diarchy validate /etc/diarchy/node.hcl' checks the file.

data_dir = "/var/lib/diarchy"

gossip {
  bind             = "127.0.0.1:7946"
  bootstrap_expect = 1
  encrypt_file     = "/etc/diarchy/local/gossip.key"
}
peer { bind = "127.0.0.1:7950" }
client {
  bind       = "127.0.0.1:7960"
  token_file = "/etc/diarchy/local/token"
}
tls {
  ca_file     = "/etc/diarchy/local/ca.pem"
  ca_key_file = "/etc/diarchy/local/ca-key.pem"
}

group "kv" {
  machine  = "builtin:kv"
  replicas = 1
}
