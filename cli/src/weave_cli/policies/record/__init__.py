"""Who has talked to whom: joins the records of the nodes, lists them, and suggests policies."""
