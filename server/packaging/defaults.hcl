# Settings for a new installation. The package writes this file once, and an upgrade neither adds nor changes it.
# The other files in this directory are read later, so they win.

# An attempt at a held lock fails at once, as in Consul. Programs that want to wait send ?queue.
acquire_ignores_wait = true
