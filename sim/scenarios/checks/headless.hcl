# Each datacenter elects a new leader while requests from the others arrive.
datacenter "dc1" { servers = 3, agents = 2 }
datacenter "dc2" { servers = 3, agents = 2 }
datacenter "dc3" { servers = 3, agents = 2 }
latency { round_trip = "10ms..130ms" }
random_clients {}

fault { isolate = "dc1/leader", at = "4s", for = "10s..25s" }
fault { isolate = "dc2/leader", at = "4s", for = "10s..25s" }
fault { isolate = "dc3/leader", at = "4s", for = "10s..25s" }
