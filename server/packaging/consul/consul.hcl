# The settings that choose Consul's behaviour where Tribune's differs.
acquire_ignores_wait = true
