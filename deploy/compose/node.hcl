# The configuration of all three nodes. Each is named after its container's hostname.
data_dir = "/var/lib/diarchy"
insecure = true # no TLS between the containers: nothing else may be in their network

gossip {
  bind             = "0.0.0.0:7946"
  join             = ["dns://nodes:7946"]
  bootstrap_expect = 3
  encrypt_file     = "/run/secrets/gossip.key"
}
peer { bind = "0.0.0.0:7950" }
client {
  bind       = "0.0.0.0:7960"
  token_file = "/run/secrets/token"
}
deploy { signers_file = "/run/secrets/signers" } # whoever it names can run confined code on the nodes

group "kv" {
  engine  = "vsr"
  machine = "builtin:kv"
}
