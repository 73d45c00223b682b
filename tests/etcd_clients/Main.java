import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.election.NoLeaderException;
import io.etcd.jetcd.election.NotLeaderException;
import io.etcd.jetcd.options.GetOption;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;

/** jetcd's lock and election, with one client at each of three servers. Arguments: A,B,C and lock or election. */
public class Main {
  /** Only a broken build waits so long. */
  static final int PATIENCE_SECONDS = 120;
  static final int TURNS = 10;

  public static void main(String[] args) {
    // The clients' threads would keep the program alive.
    try {
      Client[] clients = Arrays.stream(args[0].split(","))
          .map(address -> Client.builder().endpoints("http://" + address).build()).toArray(Client[]::new);
      if (args[1].equals("lock")) {
        handOver(clients[0], clients[1], clients[2]);
        exclude(clients);
      } else {
        elect(clients[0], clients[1], clients[2]);
      }
      System.exit(0);
    } catch (Throwable error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  static void handOver(Client first, Client second, Client third) throws Exception {
    var held = get(first.getLockClient().lock(bytes("door"), lease(first)));
    long secondLease = lease(second);
    var next = second.getLockClient().lock(bytes("door"), secondLease);
    awaitQueue(first, "door/", 2);
    var last = third.getLockClient().lock(bytes("door"), lease(third));
    awaitQueue(first, "door/", 3);
    expect("the second caller waits", true, !next.isDone());
    get(first.getLockClient().unlock(held.getKey()));
    get(next);
    expect("the third caller waits", true, !last.isDone());
    get(second.getLeaseClient().revoke(secondLease));
    get(last);
    System.out.println("the lock passes on in order, after an unlock and after a revoke");
  }

  /** Two holders at one time would lose an increment. */
  static void exclude(Client[] clients) throws Exception {
    get(clients[0].getKVClient().put(bytes("counter"), bytes("0")));
    var threads = Executors.newCachedThreadPool();
    List<Future<?>> workers = new ArrayList<>();
    for (Client client : clients) {
      workers.add(threads.submit(() -> {
        long lease = lease(client);
        for (int turn = 0; turn < TURNS; turn++) {
          var held = get(client.getLockClient().lock(bytes("guard"), lease));
          get(client.getKVClient().put(bytes("counter"), bytes(String.valueOf(counter(client) + 1))));
          get(client.getLockClient().unlock(held.getKey()));
        }
        return null;
      }));
    }
    for (var worker : workers) {
      get(worker);
    }
    expect("the counter", clients.length * TURNS, counter(clients[0]));
    System.out.println("the lock has guarded " + clients.length * TURNS + " increments");
  }

  static void elect(Client first, Client second, Client third) throws Exception {
    ByteSequence name = bytes("chair");
    Election ann = first.getElectionClient();
    Election bob = second.getElectionClient();
    Election observer = third.getElectionClient();
    BlockingQueue<String> seen = new LinkedBlockingQueue<>();
    observer.observe(name, new Election.Listener() {
      public void onNext(LeaderResponse leader) { seen.add(value(leader)); }
      public void onError(Throwable error) { seen.add(error.toString()); }
      public void onCompleted() { seen.add("the end of the stream"); }
    });
    var won = get(ann.campaign(name, lease(first), bytes("ann"))).getLeader();
    expect("the first leader", "ann", seen.poll(PATIENCE_SECONDS, SECONDS));
    var next = bob.campaign(name, lease(second), bytes("bob"));
    awaitQueue(third, "chair/", 2);
    get(ann.proclaim(won, bytes("ann again")));
    expect("the proclaimed value", "ann again", seen.poll(PATIENCE_SECONDS, SECONDS));
    expect("the leader", "ann again", value(get(observer.leader(name))));
    expect("the second candidate waits", true, !next.isDone());
    get(ann.resign(won));
    expect("the second leader", "bob", seen.poll(PATIENCE_SECONDS, SECONDS));
    expect("a former leader's proclaim", NotLeaderException.class, failure(ann.proclaim(won, bytes("late"))));
    get(bob.resign(get(next).getLeader()));
    expect("the leader after both have resigned", NoLeaderException.class, failure(observer.leader(name)));
    System.out.println("the observer has seen a campaign, a proclaim and the next leader");
  }

  static void awaitQueue(Client client, String prefix, int length) throws Exception {
    var all = GetOption.builder().isPrefix(true).build();
    long deadline = System.nanoTime() + SECONDS.toNanos(PATIENCE_SECONDS);
    while (get(client.getKVClient().get(bytes(prefix), all)).getCount() != length) {
      expect(prefix + " gets " + length + " keys", true, System.nanoTime() < deadline);
    }
  }

  static int counter(Client client) throws Exception {
    return Integer.parseInt(get(client.getKVClient().get(bytes("counter"))).getKvs().get(0).getValue().toString(UTF_8));
  }

  /** It outlasts the test, so no expiry hands a lock over. */
  static long lease(Client client) throws Exception {
    return get(client.getLeaseClient().grant(600)).getID();
  }

  static Object failure(CompletableFuture<?> call) throws Exception {
    return get(call.handle((answer, error) -> error == null ? answer : error.getCause().getClass()));
  }

  static <T> T get(Future<T> call) throws Exception {
    return call.get(PATIENCE_SECONDS, SECONDS);
  }

  static String value(LeaderResponse leader) {
    return leader.getKv().getValue().toString(UTF_8);
  }

  static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }

  static void expect(String what, Object wanted, Object found) {
    if (!wanted.equals(found)) {
      throw new AssertionError(what + ": expected " + wanted + ", found " + found);
    }
  }
}
