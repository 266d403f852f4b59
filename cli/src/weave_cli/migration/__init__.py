"""`weave migration`: plans and follows the move of a cluster from another network."""
