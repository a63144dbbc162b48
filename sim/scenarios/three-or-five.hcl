# Two datacenters each lose a server, and a second one before the first is back. Five servers keep their quorum, and three
# do not. Lookups go on in both, from the cache of the client agent.

datacenter "three" { servers = 3, agents = 1 }
datacenter "five" { servers = 5, agents = 1 }

service "web" { on = "agents" }

client "writer-of-three" { on = "three-a1", write = "counter" }
client "writer-of-five" { on = "five-a1", write = "counter" }
client "frontend" { on = "agents", lookup = "web" }

fault { power_off = ["three/follower", "five/follower"], at = "5s", for = "30s" }
fault { power_off = ["three/leader", "five/leader"], at = "15s", for = "30s" }

expect "writer-of-five" { failed_at_most = "2s" }
expect "frontend" { failed_at_most = "0s" }
