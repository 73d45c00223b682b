import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicBoolean;
import org.tikv.common.BytePairWrapper;
import org.tikv.common.ByteWrapper;
import org.tikv.common.TiSession;
import org.tikv.common.util.BackOffer;
import org.tikv.common.util.ConcreteBackOffer;
import org.tikv.kvproto.Kvrpcpb.KvPair;
import org.tikv.shade.com.google.protobuf.ByteString;
import org.tikv.txn.KVClient;
import org.tikv.txn.TwoPhaseCommitter;

/** Commits keys of all regions in two phases, leaves commits at each step, and reads snapshots in every way. */
final class Transactions {
  private static final int PATIENCE_MS = 60_000;
  private static final long LONG_TTL_MS = 60_000;
  private static final long SHORT_TTL_MS = 100;
  /** The locks of a commit that has failed stop the next one for this long. */
  private static final long DISTURBED_TTL_MS = 2000;

  /** The last step that a writer takes. */
  private enum Step {
    PREWRITE,
    COMMIT_PRIMARY,
    COMMIT_ALL
  }

  private final TiSession session;
  private final KVClient reader;
  private final long ttlMs;

  private Transactions(TiSession session, long ttlMs) {
    this.session = session;
    this.reader = session.createKVClient();
    this.ttlMs = ttlMs;
  }

  static void check(TiSession session, boolean isDisturbed) throws Exception {
    if (isDisturbed) {
      new Transactions(session, DISTURBED_TTL_MS).runDisturbed();
    } else {
      new Transactions(session, LONG_TTL_MS).run();
    }
  }

  /** Commits and reads while the harness disturbs the cluster, and once more afterwards. */
  private void runDisturbed() throws Exception {
    AtomicBoolean isOver = new AtomicBoolean();
    FutureTask<String> writer = new FutureTask<>(() -> commitUntil(isOver));
    new Thread(writer).start();
    new Harness().disturb(session);
    isOver.set(true);
    System.out.println(writer.get());
  }

  private String commitUntil(AtomicBoolean isOver) throws Exception {
    for (int turn = 1, failed = 0; ; turn++) {
      try {
        write(pairs("turn " + turn), Step.COMMIT_ALL);
        expect(now(), pairs("turn " + turn));
        if (isOver.get()) {
          return turn + " transactions, " + failed + " with an exception";
        }
      } catch (RuntimeException failure) {
        failed++;
        System.err.println("turn " + turn + " has failed: " + failure);
      }
    }
  }

  private void run() throws Exception {
    write(pairs("first"), Step.COMMIT_ALL);
    long between = now();
    write(pairs("second"), Step.COMMIT_PRIMARY);
    expect(now(), pairs("second"));
    write(pairs("never"), Step.PREWRITE);
    expect(now(), pairs("second"));
    expect(between, pairs("first"));
  }

  private static SortedMap<String, String> pairs(String version) {
    SortedMap<String, String> pairs = new TreeMap<>();
    for (char letter = 'a'; letter <= 'z'; letter++) {
      pairs.put(letter + "/java", version + " of " + letter);
    }
    return pairs;
  }

  private void write(SortedMap<String, String> pairs, Step last) throws Exception {
    byte[] primary = bytes(pairs.firstKey());
    List<BytePairWrapper> secondaries = new ArrayList<>();
    List<ByteWrapper> keys = new ArrayList<>();
    for (String key : pairs.tailMap(pairs.firstKey() + "\0").keySet()) {
      secondaries.add(new BytePairWrapper(bytes(key), bytes(pairs.get(key))));
      keys.add(new ByteWrapper(bytes(key)));
    }
    long ttlMs = last == Step.PREWRITE ? SHORT_TTL_MS : this.ttlMs;
    try (TwoPhaseCommitter committer = new TwoPhaseCommitter(session, now(), ttlMs)) {
      committer.prewritePrimaryKey(backOffer(), primary, bytes(pairs.get(pairs.firstKey())));
      committer.prewriteSecondaryKeys(primary, secondaries.iterator(), PATIENCE_MS);
      if (last == Step.PREWRITE) {
        return;
      }
      long commit = now();
      committer.commitPrimaryKey(backOffer(), primary, commit);
      if (last == Step.COMMIT_ALL) {
        committer.commitSecondaryKeys(keys.iterator(), commit, PATIENCE_MS);
      }
    }
  }

  private void expect(long at, SortedMap<String, String> wanted) {
    List<ByteString> keys = new ArrayList<>();
    SortedMap<String, String> single = new TreeMap<>();
    for (String key : wanted.keySet()) {
      keys.add(ByteString.copyFromUtf8(key));
      single.put(key, reader.get(ByteString.copyFromUtf8(key), at).toStringUtf8());
    }
    compare("single reads at " + at, single, wanted);
    compare("a batch at " + at, texts(reader.batchGet(backOffer(), keys, at)), wanted);
    List<KvPair> scanned = reader.scan(ByteString.copyFromUtf8("a"), ByteString.copyFromUtf8("zz"), at);
    compare("a scan at " + at, texts(scanned), wanted);
  }

  private static void compare(String what, SortedMap<String, String> found, SortedMap<String, String> wanted) {
    if (!found.equals(wanted)) {
      throw new AssertionError(what + ": " + found + " instead of " + wanted);
    }
  }

  private static SortedMap<String, String> texts(List<KvPair> pairs) {
    SortedMap<String, String> texts = new TreeMap<>();
    for (KvPair pair : pairs) {
      texts.put(pair.getKey().toStringUtf8(), pair.getValue().toStringUtf8());
    }
    return texts;
  }

  private long now() {
    return session.getTimestamp().getVersion();
  }

  private static BackOffer backOffer() {
    return ConcreteBackOffer.newCustomBackOff(PATIENCE_MS);
  }

  private static byte[] bytes(String text) {
    return text.getBytes(StandardCharsets.UTF_8);
  }
}
