import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.FutureTask;
import org.tikv.common.TiSession;

/**
 * Does to the cluster's processes what this program asks for: a line "harness: ..." on standard output asks, a line "done" on
 * standard input answers.
 */
final class Harness {
  private final BufferedReader answers =
      new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));

  /** Ends the process that serves at an address, without warning. */
  void kill(String address) throws IOException {
    ask("kill " + address);
  }

  /** Starts the process that served at an address again, and waits until it serves. */
  void restart(String address) throws IOException {
    ask("restart " + address);
  }

  /**
   * Leaves the cluster to the harness until it has finished. Meanwhile the session's timestamps must grow; the longest wait for one
   * is printed.
   */
  void disturb(TiSession session) throws Exception {
    FutureTask<Void> asking =
        new FutureTask<>(
            () -> {
              ask("disturb");
              return null;
            });
    new Thread(asking).start();
    long newest = 0;
    long longest = 0;
    for (long last = System.nanoTime(); !asking.isDone(); Thread.sleep(10)) {
      try {
        long timestamp = session.getTimestamp().getVersion();
        if (timestamp <= newest) {
          throw new AssertionError("timestamp " + timestamp + " was given after " + newest);
        }
        newest = timestamp;
        longest = Math.max(longest, System.nanoTime() - last);
        last = System.nanoTime();
      } catch (RuntimeException failure) {
        System.err.println("no timestamp: " + failure);
      }
    }
    asking.get();
    System.out.println("the longest wait for a timestamp: " + longest / 1_000_000 + "ms");
  }

  private void ask(String request) throws IOException {
    System.out.println("harness: " + request);
    String answer = answers.readLine();
    if (!"done".equals(answer)) {
      throw new IOException("the harness answered " + answer + " to " + request);
    }
  }
}
