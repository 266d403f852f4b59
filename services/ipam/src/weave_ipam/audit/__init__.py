"""The audit compares allocations with the kernel, and repairs leaks and conflicts."""
