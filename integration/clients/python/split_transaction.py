"""Writes transactions step by step: `split_transaction.py BOOTSTRAP`.

Each command is a JSON line that begins a transaction with one record, or ends it.
"""

import json
import sys

from confluent_kafka import Producer

TIMEOUT = 100

producer = Producer({"bootstrap.servers": sys.argv[1], "transactional.id": "split"})
producer.init_transactions(TIMEOUT)
for line in sys.stdin:
    command = json.loads(line)
    if command["do"] == "begin":
        producer.begin_transaction()
        producer.produce("t", command["value"])
        producer.flush(TIMEOUT)
    elif command["do"] == "commit":
        producer.commit_transaction(TIMEOUT)
    else:
        producer.abort_transaction(TIMEOUT)
    print(json.dumps({"event": "done"}), flush=True)
