# Three machines contend for a lock, and a partition cuts off the one that holds it. The next holder starts after the TTL
# and the lock delay. Try `lock_delay = "0s"`, or `crash` instead of `isolate`.

datacenter "dc1" { servers = 3, agents = 3 }
settings "all" { secure = true }

policy "scheduler" {
  rules = <<-END
    key_prefix "jobs/" { policy = "write" }
    session_prefix "" { policy = "write" }
  END
}

client "scheduler" {
  on         = "dc1/agents"
  lock       = "jobs/scheduler"
  policy     = "scheduler"
  ttl        = "15s"
  lock_delay = "15s"
}

fault { isolate = "scheduler/holder", at = "5s", for = "40s" }
duration = "55s"

expect "scheduler" { two_holders_at_most = "0s", no_holder_at_most = "20s" }
