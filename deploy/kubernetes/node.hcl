# The configuration of all nodes. Each is named after its pod. common/diarchy.yaml sets what differs:
# zone, client.advertise, tls.cert_file and tls.key_file.

# The image names the volume's root in DIARCHY_DATA_DIR. A new node uses this directory instead
# if everyone may write to that root, as on kind and k3s.
data_dir = "/var/lib/diarchy/node"

gossip {
  bind             = "0.0.0.0:7946"
  join             = ["dns://diarchy-nodes:7946"]
  bootstrap_expect = 3
  encrypt_file     = "/run/diarchy/gossip.key"
}
peer { bind = "0.0.0.0:7950" }
client {
  bind       = "0.0.0.0:7960"
  token_file = "/run/diarchy/token"
}
tls { ca_file = "/run/diarchy/ca.pem" }
deploy { signers_file = "/run/diarchy/signers" } # whoever it names can run confined code on the nodes

group "kv" {
  engine  = "vsr"
  machine = "builtin:kv"
}
