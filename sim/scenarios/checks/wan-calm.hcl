# No fault.
datacenter "dc1" { servers = 3, agents = 2 }
datacenter "dc2" { servers = 3, agents = 2 }
datacenter "dc3" { servers = 3, agents = 2 }
latency { round_trip = "10ms..130ms" }
random_clients {}

duration = "38s"
