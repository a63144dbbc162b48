# dc1 loses two of its three servers, and the machine with its instance of web. No leader can record that, but a prepared
# query with failover finds the instance in dc2.

datacenter "dc1" { servers = 3, agents = 3 }
datacenter "dc2" { servers = 1, agents = 1 }

service "web" { on = ["dc1-a3", "dc2-a1"] }
query "web-anywhere" { service = "web", failover = ["dc2"] }

client "dns" { on = ["dc1-a1", "dc1-n1"], query = "web-anywhere" }
client "http" { on = ["dc1-a1", "dc1-n1"], query = "web-anywhere", mode = "http" }
client "cached" { on = "dc1-a2", query = "web-anywhere", mode = "cached" }

fault { power_off = ["dc1-n2", "dc1-n3", "dc1-a3"], at = "5s" }
duration = "75s"

# Gossip needs some time to report the failures.
expect "dns" { failed_at_most = "40s", dead_at_most = "40s" }
expect "http" { failed_at_most = "40s", dead_at_most = "40s" }
expect "cached" { failed_at_most = "40s", dead_at_most = "40s" }
