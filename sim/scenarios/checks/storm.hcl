# The burst follows when the datacenters have had time to recover.
datacenter "dc1" { servers = 3, agents = 2 }
datacenter "dc2" { servers = 3, agents = 2 }
datacenter "dc3" { servers = 3, agents = 2 }
latency { round_trip = "10ms..130ms" }
random_clients { burst = true }

fault { isolate = "dc2", at = "4s", for = "10s..20s" }
