# Both datacenters still reach the third.
datacenter "dc1" { servers = 3, agents = 2 }
datacenter "dc2" { servers = 3, agents = 2 }
datacenter "dc3" { servers = 3, agents = 2 }
latency { round_trip = "10ms..130ms" }
random_clients {}

fault { isolate = "dc1", from = "dc2", flap = "100ms..5s", at = "4s", for = "15s..30s" }
