import java.util.Map;
import java.util.Optional;
import org.tikv.raw.RawKVClient;
import org.tikv.shade.com.google.protobuf.ByteString;

/** Each call of client-java that takes or gives a time to live. */
final class Expiry {
  private static final long DAY = 86_400;
  private static final ByteString VALUE = bytes("value");

  static void check(RawKVClient client) throws Exception {
    client.put(bytes("put"), VALUE, DAY);
    client.batchPut(Map.of(bytes("a/1"), VALUE, bytes("a/2"), VALUE, bytes("z/1"), VALUE), DAY);
    require(client.putIfAbsent(bytes("absent"), VALUE, DAY).isEmpty(), "putIfAbsent has found a value");
    client.put(bytes("swapped"), VALUE);
    require(client.getKeyTTL(bytes("swapped")).equals(Optional.of(0L)), "a plain put has a TTL");
    client.compareAndSet(bytes("swapped"), Optional.of(VALUE), bytes("other"), DAY);
    for (String key : new String[] {"put", "a/1", "a/2", "z/1", "absent", "swapped"}) {
      long left = client.getKeyTTL(bytes(key)).orElse(-1L);
      require(left > DAY / 2 && left <= DAY + 2, key + " has the TTL " + left);
    }

    client.put(bytes("lock"), VALUE, 1);
    while (client.putIfAbsent(bytes("lock"), bytes("next"), 1).isPresent()) {
      Thread.sleep(50);
    }
    while (client.get(bytes("lock")).isPresent()) {
      Thread.sleep(50);
    }
    require(client.getKeyTTL(bytes("lock")).isEmpty(), "an expired key has a TTL");
  }

  private static ByteString bytes(String text) {
    return ByteString.copyFromUtf8(text);
  }

  private static void require(boolean holds, String otherwise) {
    if (!holds) {
      throw new AssertionError(otherwise);
    }
  }
}
