# One server of each datacenter is down at a time.
datacenter "dc1" { servers = 3, agents = 2 }
datacenter "dc2" { servers = 3, agents = 2 }
datacenter "dc3" { servers = 3, agents = 2 }
latency { round_trip = "10ms..130ms" }
random_clients {}

fault { crash = "dc1/servers", in_turn = "8s", at = "4s", for = "100ms..2s" }
fault { crash = "dc2/servers", in_turn = "8s", at = "4s", for = "100ms..2s" }
fault { crash = "dc3/servers", in_turn = "8s", at = "4s", for = "100ms..2s" }
