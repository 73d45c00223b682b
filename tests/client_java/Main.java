import java.util.concurrent.TimeUnit;
import org.tikv.common.TiConfiguration;
import org.tikv.common.TiSession;

/**
 * Uses a cluster through client-java with its default settings, as programs of the ecosystem do, and says whether the
 * cluster kept its promises. The Rust test beside this directory starts the cluster, runs this program, and kills and
 * restarts stores when the program asks for it.
 *
 * <p>Status 0 means that every check held; the last line of standard output is "ok" then. Otherwise the first check that
 * failed is told on standard error, which holds the client's own log, too.
 *
 * <p>Reading order: Load (what happens to the cluster), Writer (what each thread does and knows), Failures (which exceptions
 * an application may see), Harness (how this program asks for a kill). Transactions stands alone.
 */
final class Main {
  /** Ends a run that hangs, a little before the harness would. Nothing else is judged by time. */
  private static final long DEADLINE_SECONDS = 280;

  public static void main(String[] arguments) throws Exception {
    if (arguments.length != 2) {
      System.err.println("usage: Main COORDINATOR,... raw|transactions");
      System.exit(2);
    }
    String endpoints = arguments[0];
    endAfterDeadline();
    int status = 0;
    try {
      switch (arguments[1]) {
        case "raw":
          checkRaw(endpoints);
          break;
        case "transactions":
          Transactions.check(endpoints);
          break;
        default:
          throw new IllegalArgumentException("there is no mode " + arguments[1] + ": use raw or transactions");
      }
      System.out.println("ok");
    } catch (Exception | AssertionError failure) {
      System.err.println("FAILED: " + failure.getMessage());
      failure.printStackTrace();
      status = 1;
    }
    // The client leaves threads behind that would keep the process.
    System.exit(status);
  }

  private static void checkRaw(String endpoints) throws Exception {
    try (TiSession session = connect(endpoints)) {
      Load load = new Load(session);
      load.run();
      try (TiSession another = connect(endpoints)) {
        load.settle(another.createRawClient());
      }
    }
  }

  private static TiSession connect(String endpoints) {
    return TiSession.create(TiConfiguration.createRawDefault(endpoints));
  }

  private static void endAfterDeadline() {
    Thread watch =
        new Thread(
            () -> {
              try {
                TimeUnit.SECONDS.sleep(DEADLINE_SECONDS);
              } catch (InterruptedException interrupted) {
                return;
              }
              System.err.println("FAILED: not done within " + DEADLINE_SECONDS + " s");
              Runtime.getRuntime().halt(1);
            });
    watch.setDaemon(true);
    watch.start();
  }
}
