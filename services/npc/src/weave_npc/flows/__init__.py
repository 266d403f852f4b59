"""Shows the allowed and the blocked connections of this node's pods."""
