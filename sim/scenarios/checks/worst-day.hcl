# The seed decides the order of the faults, and which of them overlap.
datacenter "dc1" { servers = 3, agents = 2 }
datacenter "dc2" { servers = 3, agents = 2 }
datacenter "dc3" { servers = 3, agents = 2 }
latency { round_trip = "10ms..130ms" }
random_clients {}

fault { isolate = "dc1", at = "4s..80s", for = "5s..20s" }
fault { isolate = "dc2", direction = "out", at = "4s..80s", for = "5s..15s" }
fault { power_off = "dc3", at = "4s..80s", for = "5s..15s" }
fault { isolate = "dc1/leader", at = "4s..80s", for = "5s..15s" }
fault { isolate = "dc2/minority", from = "dc2", at = "4s..80s", for = "5s..15s" }
fault { isolate = "dc2", from = "dc3", flap = "100ms..5s", at = "4s..80s", for = "10s..20s" }
fault { slow = "dc3", round_trip = "600ms", at = "4s..80s", for = "10s..20s" }
