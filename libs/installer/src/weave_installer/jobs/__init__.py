"""The Jobs of the chart run these programs."""
