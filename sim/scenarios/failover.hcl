# The machines with the instances of web in dc1 lose power. A prepared query then finds those in dc2, and a plain lookup
# finds none.

datacenter "dc1" { servers = 3, agents = 3 }
datacenter "dc2" { servers = 3, agents = 1 }
latency { between = ["dc1", "dc2"], round_trip = "30ms" }

service "web" { on = ["dc1-a2", "dc1-a3", "dc2/agents"] }
query "web-anywhere" { service = "web", failover = ["dc2"] }

client "with-failover" { on = "dc1-a1", query = "web-anywhere" }
client "without" { on = "dc1-a1", lookup = "web" }

fault { power_off = ["dc1-a2", "dc1-a3"], at = "5s", for = "30s" }
duration = "55s"

expect "with-failover" { failed_at_most = "0s", dead_at_most = "15s" }
