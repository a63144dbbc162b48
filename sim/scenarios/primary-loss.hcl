# The drill for the loss of the primary datacenter. dc1 is cut off and goes on writing, and then loses power. The operator
# promotes dc2 by force. When dc1 returns, it follows dc2, and lists the changes that only it had.

datacenter "dc1" { servers = 3 }
datacenter "dc2" { servers = 3 }
datacenter "dc3" { servers = 1 }
latency { round_trip = "50ms" }

settings "all" {
  secure             = true
  primary_datacenter = "dc1"
}

action { share = "config/" }

# A name that ends with a slash gives each write a key of its own.
client "deployer" { on = "dc1-n2", write = "config/releases/", interval = "500ms" }
client "security" { on = "dc1-n3", revoke = 20, interval = "1s" }
client "remote" { on = "dc3-n1", write = "config/version", interval = "500ms" }
client "job" { on = "dc3-n1", login = "ci", interval = "1s" }
client "monitor" { on = "dc3-n1", status = "dc3" }

fault { isolate = "dc1", at = "5s", for = "5s" }
fault { power_off = "dc1", at = "10s", for = "35s" }
action { promote = "dc2", force = true, at = "12s" }

# What dc1 acknowledges while it is cut off is lost. So is what it acknowledges after its return, until it hears of dc2.
expect "deployer" { lost_at_most = "15s" }
expect "security" { lost_at_most = "15s" }

# dc3 copies from dc2, and writes there, before dc1 is back.
expect "remote" { failed_at_most = "35s" }
expect "monitor" { lag_at_most = "35s" }

# Each datacenter handles the logins with a global auth method by itself.
expect "job" { failed_at_most = "0s" }
