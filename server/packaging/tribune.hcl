# The agent reads all .hcl and .json files in this directory.
# Check them with `tribune validate /etc/tribune.d`.

data_dir = "/var/lib/tribune"

# The address for other agents, if this machine has several private ones.
# bind_addr = "10.0.0.1"

# The servers of the datacenter.
# retry_join = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]

# On servers only. Without these keys, the agent is a client agent.
# server           = true
# bootstrap_expect = 3
