"""What every service process needs: options, logs, traces, gRPC server and client, storage."""

import os
import sys

# gRPC reads this when it is imported. Without its event engine, a third fewer threads wake for a
# call. Later versions print an error for this name. importlib.metadata would cost megabytes.
if any(os.access(f"{each}/grpcio-1.86.1.dist-info", os.F_OK) for each in sys.path):
    os.environ.setdefault("GRPC_EXPERIMENTS", "-event_engine_client")
