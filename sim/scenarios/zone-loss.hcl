# One of three zones loses power for half a minute. It has a server, and a third of the instances of web.

datacenter "dc1" {
  zones   = ["a", "b", "c"]
  servers = 3 # one in each zone
  agents  = 3
}
settings "all" { secure = true }

service "web" { on = "dc1/agents" }

client "frontend" { on = "dc1/agents", lookup = "web" }
client "deployer" { on = "dc1-a1", write = "config/version" }

fault { power_off = "dc1/b", at = "5s", for = "30s" }

# Lookups still have the zone's instance until gossip notices, so programs must try another one.
expect "frontend" { failed_at_most = "2s", dead_at_most = "15s" }
expect "deployer" { failed_at_most = "2s" }
