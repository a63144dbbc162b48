# The other datacenters still reach the servers that are cut off from their own.
datacenter "dc1" { servers = 3, agents = 2 }
datacenter "dc2" { servers = 3, agents = 2 }
datacenter "dc3" { servers = 3, agents = 2 }
latency { round_trip = "10ms..130ms" }
random_clients {}

fault { isolate = "dc2/minority", from = "dc2", at = "4s", for = "10s..30s" }
