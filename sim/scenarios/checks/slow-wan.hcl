# Requests must still succeed.
datacenter "dc1" { servers = 3, agents = 2 }
datacenter "dc2" { servers = 3, agents = 2 }
datacenter "dc3" { servers = 3, agents = 2 }
latency { round_trip = "10ms..130ms" }
random_clients {}

fault { slow = "dc1", round_trip = "600ms", at = "4s", for = "15s..30s" }
fault { slow = "dc2", from = "dc3", round_trip = "600ms", at = "4s", for = "15s..30s" }
