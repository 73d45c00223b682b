from tikv_client import TransactionClient

client: TransactionClient = TransactionClient.connect(["127.0.0.1:20160"])
txn = client.begin()
txn.put(b"fruit", b"apple")
txn.commit()
value: bytes = client.snapshot(client.current_timestamp(), pessimistic=False).get(b"fruit")
print(value.decode())
