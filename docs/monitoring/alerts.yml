# Alert rules for Prometheus. See ../monitoring.md.
#
# Agents diagnose themselves, so one cause gives one alert. `tribune operator diagnose` shows the details.
groups:
  - name: tribune
    rules:
      - alert: TribuneNoLeader
        expr: >-
          max by (datacenter) (up{job="tribune"})
          unless on (datacenter) (consul_server_isLeader == 1)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No leader can be scraped. Without one, writes and most reads fail."
      - alert: TribuneAgentCutOff
        expr: >-
          max by (datacenter, instance) (consul_diagnose_finding{kind=~"no_cluster|no_leader|no_quorum|recovery_incomplete|no_servers|views_outdated"})
          and on (datacenter) (consul_server_isLeader == 1)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not reach the leader of its datacenter."
      - alert: TribuneSplitCluster
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="split_cluster"})
        for: 30s
        annotations:
          summary: "The servers form separate clusters with different data."
      - alert: TribuneServerHalted
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind=~"server_diverged|server_superseded"})
        for: 15s
        annotations:
          summary: "The server {{ $labels.subject }} has halted, because its data is not that of its cluster."
      - alert: TribuneStatesDiffer
        expr: max by (datacenter, severity) (consul_diagnose_finding{kind="states_differ"})
        for: 30s
        annotations:
          summary: "The servers have different states, and no majority agrees on one."
      - alert: TribuneServerDown
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="server_down"})
        for: 1m
        annotations:
          summary: "The server {{ $labels.subject }} does not answer."
      - alert: TribuneTooFewServers
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="too_few_servers"})
        for: 2m
        annotations:
          summary: "The cluster has fewer voters than it should. Add a server."
      - alert: TribuneLeaderUnstable
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="leader_unstable"})
        for: 1m
        annotations:
          summary: "The leader changes again and again."
      - alert: TribuneDiskFull
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="disk_full"})
        for: 15s
        annotations:
          summary: "The disk of {{ $labels.subject }} is full."
      - alert: TribuneDiskLow
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="disk_low"})
        for: 1m
        annotations:
          summary: "The disk of {{ $labels.subject }} is almost full."
      - alert: TribuneStateLarge
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind=~"state_large|state_full"})
        for: 1m
        annotations:
          summary: "The state is close to the quota of {{ $labels.subject }}, or has reached it."
      - alert: TribuneDiskSlow
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="disk_slow"})
        for: 2m
        annotations:
          summary: "The disk of {{ $labels.subject }} is slow."
      - alert: TribuneServerLagging
        expr: >-
          max by (datacenter, subject, severity) (consul_diagnose_finding{kind="server_lagging"})
          unless on (datacenter, subject) consul_diagnose_finding{kind=~"disk_full|disk_slow"}
        for: 5m
        annotations:
          summary: "{{ $labels.subject }} does not keep up with the leader."
      - alert: TribuneMemberFlapping
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="member_flapping"})
        for: 15s
        annotations:
          summary: "{{ $labels.subject }} fails and returns again and again."
      - alert: TribuneMemberRefused
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="member_refused"})
        for: 10m
        annotations:
          summary: "The agent at {{ $labels.subject }} cannot join."
      - alert: TribuneCopyRefused
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="copy_refused"})
        for: 1m
        annotations:
          summary: "A clone of {{ $labels.subject }} has tried to start."
      - alert: TribuneGossipCutOff
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="gossip_cut_off"})
        for: 1m
        annotations:
          summary: "The gossip of {{ $labels.subject }} does not reach the other servers."
      - alert: TribunePortClosed
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind=~"port_closed|udp_blocked"})
        for: 2m
        annotations:
          summary: "A port of {{ $labels.subject }} is closed."
      - alert: TribuneClockSkew
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="clock_skew"})
        for: 5m
        annotations:
          summary: "The clock of {{ $labels.subject }} differs from the others."
      - alert: TribuneCertificateExpiring
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="certificate_expiring"})
        for: 5m
        annotations:
          summary: "The certificate of {{ or $labels.subject `the CA` }} expires soon."
      - alert: TribuneBackupFailed
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="backup_failed"})
        for: 10m
        annotations:
          summary: "Scheduled backups on {{ $labels.subject }} fail."
      - alert: TribuneBackupOld
        expr: |
          min by (datacenter, kind) (consul_backup_age) > 2 * max by (datacenter, kind) (consul_backup_interval)
            or min by (datacenter) (consul_backup_age) > 26 * 3600 unless on (datacenter) consul_backup_interval
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The newest backup {{ $labels.kind }} is {{ $value | humanizeDuration }} old."
      - alert: TribuneNoBackup
        expr: max by (datacenter) (consul_raft_term) unless on (datacenter) consul_backup_age
        for: 26h
        labels: { severity: warning }
        annotations:
          summary: "The servers know of no backup."
      - alert: TribuneLoginFailed
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="login_failed"})
        for: 10m
        annotations:
          summary: "Logins with the auth method {{ $labels.subject }} fail."
      - alert: TribuneDatacenterDown
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="datacenter_down"})
        for: 1m
        annotations:
          summary: "No server of the datacenter {{ $labels.subject }} answers."
      - alert: TribuneReplicationPaused
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="replication_paused"})
        for: 1m
        annotations:
          summary: "The replication from {{ $labels.subject }} is paused, because it would lose data."
      - alert: TribunePrimariesDiffer
        expr: max by (datacenter, severity) (consul_diagnose_finding{kind="primaries_differ"})
        for: 5m
        annotations:
          summary: "The servers disagree about the primary datacenter."
      - alert: TribuneChangesLost
        expr: max by (datacenter, severity) (consul_diagnose_finding{kind="changes_lost"})
        for: 1m
        annotations:
          summary: "The primary datacenter lacks changes of {{ $labels.datacenter }}, so revoked tokens may work again."
      - alert: TribuneCopyLagging
        expr: min by (datacenter) (consul_federation_lag) > 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The copy of the global data is {{ $value | humanizeDuration }} old. A forced promotion would lose the changes since then."
      - alert: TribuneReplicationFailed
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind=~"kv_replication_failed|acl_replication_failed|global_copy_failed"})
        for: 1m
        annotations:
          summary: "The copies of keys or tokens from {{ $labels.subject }} are not kept current."
      - alert: TribuneCatalogOutdated
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind=~"registration_refused|engine_unreachable|sync_gone|bridge_gone"})
        for: 1m
        annotations:
          summary: "The catalog misses changes of {{ or $labels.subject `a source` }}."
      - alert: TribuneServiceDown
        expr: max by (datacenter, subject) (consul_diagnose_finding{kind="service_down"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No instance of {{ or $labels.subject `further services` }} is healthy."
      - alert: TribuneMassFailure
        expr: max by (datacenter, subject) (consul_diagnose_finding{kind="mass_failure"})
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Most instances of {{ or $labels.subject `further services` }} have failed together."
      - alert: TribuneTokenRefused
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="token_refused"})
        for: 1m
        annotations:
          summary: "A token of the agent {{ $labels.subject }} has ended."
      - alert: TribuneAgentProblem
        expr: max by (datacenter, kind, subject, severity) (consul_diagnose_finding{kind=~"client_problems|evicted|cluster_key|settings_differ|acl_permissive|tls_incomplete|log_incomplete|disk_damaged|disk_outdated|server_refused|recovery_refused|replica_votes|bootstrap_delayed|views_full|cache_unsaved"})
        for: 2m
        annotations:
          summary: "The diagnosis reports {{ $labels.kind }} for {{ or $labels.subject `several agents` }}."
      - alert: TribuneOpenFiles
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="open_files"})
        for: 5m
        annotations:
          summary: "{{ $labels.subject }} is close to its limit of open files."
      - alert: TribuneMemoryFull
        expr: max by (datacenter, subject, severity) (consul_diagnose_finding{kind="memory_full"})
        for: 5m
        annotations:
          summary: "{{ $labels.subject }} refuses requests for lack of memory."
      - alert: TribuneGossipKey
        expr: max by (datacenter, severity) (consul_diagnose_finding{kind="gossip_key"})
        for: 5m
        annotations:
          summary: "Agents use different gossip keys."
      - alert: TribuneMixedVersions
        expr: max by (datacenter, severity) (consul_diagnose_finding{kind="mixed_versions"})
        for: 1d
        annotations:
          summary: "An upgrade has not been finished for a day."
      - alert: TribuneOverloaded
        expr: rate(consul_runtime_cpu_seconds{thread="node"}[2m]) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The thread for Raft and gossip of {{ $labels.instance }} is almost always busy."
