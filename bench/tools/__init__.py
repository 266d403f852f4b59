"""Times the commands of `kubectl weave` in clusters of simulated nodes."""
