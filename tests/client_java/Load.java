import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.tikv.common.PDClient;
import org.tikv.common.TiSession;
import org.tikv.common.util.BackOffer;
import org.tikv.common.util.ConcreteBackOffer;
import org.tikv.kvproto.Pdpb;
import org.tikv.raw.RawKVClient;
import org.tikv.shade.com.google.protobuf.ByteString;

/**
 * Has many threads write and read, kills one store after another in the middle, starts each again, and then asks another
 * client for every write that was acknowledged.
 */
final class Load {
  private static final int WRITERS = 32;
  private static final int KILLS = 2;
  /** What every writer does at least before a kill, between it and the restart, and after the restart. */
  private static final int STEPS_PER_MILESTONE = 30;

  private final Harness harness = new Harness();
  private final Failures failures = new Failures();
  private final List<Writer> writers = new ArrayList<>();
  private final TiSession session;
  private final PDClient coordinator;

  Load(TiSession session) {
    this.session = session;
    coordinator = session.getPDClient();
    RawKVClient client = session.createRawClient();
    for (int number = 0; number < WRITERS; number++) {
      writers.add(new Writer(number, client, failures));
    }
  }

  /** Kills stores by itself, or leaves the cluster to the harness. */
  void run(boolean isDisturbed) throws Exception {
    List<Thread> threads = new ArrayList<>();
    for (Writer writer : writers) {
      Thread thread = new Thread(writer);
      threads.add(thread);
      thread.start();
    }
    if (isDisturbed) {
      harness.disturb(session);
      awaitMilestone("after the disturbance");
    } else {
      killLeaders();
    }
    writers.forEach(Writer::end);
    for (Thread thread : threads) {
      thread.join();
    }
    // Tells of a writer that found something wrong in its last steps.
    writers.forEach(Writer::steps);
  }

  private void killLeaders() throws Exception {
    Set<Long> killed = new HashSet<>();
    for (int kill = 0; kill < KILLS; kill++) {
      awaitMilestone("before a kill");
      String address = anotherLeader(killed);
      harness.kill(address);
      awaitMilestone("while " + address + " is away");
      harness.restart(address);
      awaitMilestone("after " + address + " came back");
    }
  }

  /** Checks everything against what another client finds. */
  void settle(RawKVClient client) {
    int settled = 0;
    for (Writer writer : writers) {
      settled += writer.settle(client);
    }
    System.out.println("settled: " + settled + " acknowledged writes; exceptions: " + failures);
    failures.check();
  }

  private void awaitMilestone(String when) throws InterruptedException {
    Map<Writer, Integer> goals = new HashMap<>();
    writers.forEach(writer -> goals.put(writer, writer.steps() + STEPS_PER_MILESTONE));
    while (!goals.isEmpty()) {
      Thread.sleep(20);
      goals.entrySet().removeIf(goal -> goal.getKey().steps() >= goal.getValue());
    }
    System.out.println("exceptions until now, " + when + ": " + failures);
  }

  /** The address of a store that leads a region and was not taken before. */
  private String anotherLeader(Set<Long> taken) {
    BackOffer backOffer = ConcreteBackOffer.newRawKVBackOff(coordinator.getClusterId());
    for (Pdpb.Region region : coordinator.scanRegions(backOffer, ByteString.EMPTY, ByteString.EMPTY, 1000)) {
      long store = region.getLeader().getStoreId();
      if (taken.add(store)) {
        return coordinator.getStore(backOffer, store).getAddress();
      }
    }
    throw new AssertionError("no store leads a region but those that were killed: " + taken);
  }
}
