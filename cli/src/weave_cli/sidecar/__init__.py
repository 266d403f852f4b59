"""The container `weave` of the chart: logs the story of its node, and keeps the Node's taint.

It runs beside the services, so it does both while any of them is down.
"""
