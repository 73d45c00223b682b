import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.stream.Collectors;
import org.tikv.common.TiSession;
import org.tikv.common.exception.KeyException;
import org.tikv.common.util.BackOffer;
import org.tikv.common.util.ConcreteBackOffer;
import org.tikv.kvproto.Kvrpcpb.KvPair;
import org.tikv.raw.RawKVClient;
import org.tikv.shade.com.google.protobuf.ByteString;
import org.tikv.txn.KVClient;
import org.tikv.txn.TwoPhaseCommitter;

/**
 * Requests of a user who may read and write the prefix "own/". The client sends no end with a scan, so only a user who
 * is confined to the prefix can scan it.
 */
final class Rights {
  private static final ByteString START = ByteString.copyFromUtf8("own/");
  private static final ByteString END = ByteString.copyFromUtf8("own0");
  private static final ByteString OWN = ByteString.copyFromUtf8("own/x");
  private static final ByteString THEIRS = ByteString.copyFromUtf8("theirs/a");

  static void checkRaw(RawKVClient client, boolean isConfined) {
    client.put(OWN, OWN);
    if (isConfined) {
      expectOwn(client.scanPrefix(START));
      expectOwn(client.scan(START, 10));
      return;
    }
    expectRefusal("a get", () -> client.get(THEIRS));
    expectRefusal("a batch get", () -> client.batchGet(Arrays.asList(OWN, THEIRS)));
    expectRefusal("a scan", () -> client.scan(THEIRS, 10));
    expectRefusal("a scan of the prefix", () -> client.scanPrefix(START));
    expectRefusal("a put", Executors.callable(() -> client.put(THEIRS, OWN)));
    expectRefusal("a delete", Executors.callable(() -> client.delete(THEIRS)));
  }

  static void checkTransactions(TiSession session, boolean isConfined) throws Exception {
    KVClient reader = session.createKVClient();
    long at = commit(session, OWN);
    if (isConfined) {
      expectOwn(reader.scan(START, END, at));
      return;
    }
    expectRefusal("a batch get", () -> reader.batchGet(backOffer(), Arrays.asList(OWN, THEIRS), at));
    expectRefusal("a scan", () -> reader.scan(THEIRS, at, 10));
    expectRefusal("a commit", () -> commit(session, THEIRS));
    // The client repeats this one for 40 seconds.
    expectRefusal("a get", () -> reader.get(THEIRS, at));
  }

  private static long commit(TiSession session, ByteString key) throws Exception {
    try (TwoPhaseCommitter committer = new TwoPhaseCommitter(session, session.getTimestamp().getVersion(), 60_000)) {
      committer.prewritePrimaryKey(backOffer(), key.toByteArray(), key.toByteArray());
      long at = session.getTimestamp().getVersion();
      committer.commitPrimaryKey(backOffer(), key.toByteArray(), at);
      return at;
    }
  }

  private static BackOffer backOffer() {
    return ConcreteBackOffer.newCustomBackOff(2000);
  }

  private static void expectOwn(List<KvPair> pairs) {
    String keys = pairs.stream().map(pair -> pair.getKey().toStringUtf8()).collect(Collectors.joining(" "));
    if (!keys.equals("own/a own/x")) {
      throw new AssertionError("a confined scan gives [" + keys + "]");
    }
  }

  private static void expectRefusal(String what, Callable<?> request) {
    try {
      throw new AssertionError(what + " gives " + request.call() + " instead of a refusal");
    } catch (Exception failure) {
      for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
        String text = cause + " " + (cause instanceof KeyException ? ((KeyException) cause).getKeyErr() : "");
        if (text.contains("permission denied") && text.contains("shop")) {
          return;
        }
      }
      throw new AssertionError("the error of " + what + " does not name the user", failure);
    }
  }
}
