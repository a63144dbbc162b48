# A long cut makes the WAN pool report the servers as failed, and a short one does not.
datacenter "dc1" { servers = 3, agents = 2 }
datacenter "dc2" { servers = 3, agents = 2 }
datacenter "dc3" { servers = 3, agents = 2 }
latency { round_trip = "10ms..130ms" }
random_clients {}

fault { isolate = "dc2", at = "4s", for = ["5s..12s", "12s..18s", "18s..25s", "70s..100s"] }
