# dc2 copies the keys of dc1 while their link fails again and again. Readers of the copy get old values, and readers of
# the source get errors.

datacenter "dc1" { servers = 3, agents = 1 }
datacenter "dc2" { servers = 3, agents = 1 }
latency { round_trip = "80ms" }

settings "dc2/servers" {
  kv_replication {
    source_datacenter = "dc1"
    prefixes          = ["config/"]
  }
}

client "deployer" { on = "dc1-a1", write = "config/version", interval = "500ms" }
client "copy" { on = "dc2-a1", read = "config/version", watch = true }
client "source" { on = "dc2-a1", read = "config/version", datacenter = "dc1" }

# The link is down or up for two to eight seconds at a time. Each seed draws other times.
fault { isolate = "dc2", flap = "2s..8s", at = "5s", for = "40s" }

expect "copy" { failed_at_most = "0s", stale_at_most = "60s" }
