import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.SortedMap;
import java.util.TreeMap;
import org.tikv.common.BytePairWrapper;
import org.tikv.common.ByteWrapper;
import org.tikv.common.TiConfiguration;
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

  /** The last step that a writer takes. */
  private enum Step {
    PREWRITE,
    COMMIT_PRIMARY,
    COMMIT_ALL
  }

  private final TiSession session;
  private final KVClient reader;

  private Transactions(TiSession session) {
    this.session = session;
    this.reader = session.createKVClient();
  }

  static void check(String endpoints) throws Exception {
    try (TiSession session = TiSession.create(TiConfiguration.createDefault(endpoints))) {
      new Transactions(session).run();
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
    long ttlMs = last == Step.PREWRITE ? SHORT_TTL_MS : LONG_TTL_MS;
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
