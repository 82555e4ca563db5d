# Settings in addition to secrets/node/node.hcl, which 'diarchy init' writes.

deploy { signers_file = "${config_dir}/signers" } # whoever it names can run confined code on the nodes

group "kv" {
  engine  = "vsr"
  machine = "builtin:kv"
}
