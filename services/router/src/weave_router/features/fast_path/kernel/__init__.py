"""The programs of the fast path (services/router/bpf), and the devices where they run."""
