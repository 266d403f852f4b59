"""`weave verify`: compares the kernel with what the services of this node say."""
