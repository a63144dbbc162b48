# Requests arrive and their responses are lost, or the reverse.
datacenter "dc1" { servers = 3, agents = 2 }
datacenter "dc2" { servers = 3, agents = 2 }
datacenter "dc3" { servers = 3, agents = 2 }
latency { round_trip = "10ms..130ms" }
random_clients {}

fault { isolate = "dc2", direction = "out", at = "4s", for = "10s..25s" }
fault { isolate = "dc3", direction = "in", after = "14s", for = "10s..25s" }
