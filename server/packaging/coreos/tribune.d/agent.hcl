# The settings that all machines share. Put those of your cluster into another file in this directory.

data_dir = "/var/lib/tribune"

# Podman's networks have private addresses too, so take the interface of the default route.
bind_addr = "{{ GetDefaultInterfaces | include \"type\" \"IPv4\" | limit 1 | attr \"address\" }}"

# Podman sends SIGTERM for a restart too, which must keep the machine's services and sessions.
leave_on_terminate = false

containers {
  enabled  = true
  endpoint = "/run/podman/podman.sock"
}
