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
 * an application may see), Harness (how this program asks for a kill). Transactions, Expiry and Rights stand alone.
 */
final class Main {
  /** Ends a run that hangs, a little before the harness would. Nothing else is judged by time. */
  private static final long DEADLINE_SECONDS = 280;

  private static final String MODES = "raw|raw-disturbed|ttl|transactions|disturbed|raw-rights|raw-confined|rights|confined";

  public static void main(String[] arguments) throws Exception {
    if (arguments.length != 2 && arguments.length != 8) {
      System.err.println("usage: Main COORDINATOR,... " + MODES + " [-ca FILE -cert FILE -key FILE]");
      System.exit(2);
    }
    endAfterDeadline();
    int status = 0;
    try {
      switch (arguments[1]) {
        case "raw":
        case "raw-disturbed":
          checkRaw(arguments, arguments[1].endsWith("disturbed"));
          break;
        case "ttl":
          TiConfiguration settings = TiConfiguration.createRawDefault(arguments[0]);
          settings.setEnableAtomicForCAS(true);
          try (TiSession session = connect(settings, arguments)) {
            Expiry.check(session.createRawClient());
          }
          break;
        case "transactions":
        case "disturbed":
          TiConfiguration transactional = TiConfiguration.createDefault(arguments[0]);
          if (arguments[1].equals("transactions")) {
            // After a timeout the client's resolver can stay at the wrong store. The default is 200 ms.
            transactional.setTimeout(10_000);
          }
          try (TiSession session = connect(transactional, arguments)) {
            Transactions.check(session, arguments[1].endsWith("disturbed"));
          }
          break;
        case "raw-rights":
        case "raw-confined":
          try (TiSession session = connect(TiConfiguration.createRawDefault(arguments[0]).setTimeout(10_000), arguments)) {
            Rights.checkRaw(session.createRawClient(), arguments[1].endsWith("confined"));
          }
          break;
        case "rights":
        case "confined":
          try (TiSession session = connect(TiConfiguration.createDefault(arguments[0]).setTimeout(10_000), arguments)) {
            Rights.checkTransactions(session, arguments[1].endsWith("confined"));
          }
          break;
        default:
          throw new IllegalArgumentException("there is no mode " + arguments[1] + ": use " + MODES);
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

  private static void checkRaw(String[] arguments, boolean isDisturbed) throws Exception {
    try (TiSession session = connect(TiConfiguration.createRawDefault(arguments[0]), arguments)) {
      Load load = new Load(session);
      load.run(isDisturbed);
      try (TiSession another = connect(TiConfiguration.createRawDefault(arguments[0]), arguments)) {
        load.settle(another.createRawClient());
      }
    }
  }

  private static TiSession connect(TiConfiguration settings, String[] arguments) {
    if (arguments.length > 2) {
      settings.setTlsEnable(true);
      settings.setTrustCertCollectionFile(arguments[3]);
      settings.setKeyCertChainFile(arguments[5]);
      settings.setKeyFile(arguments[7]);
    }
    return TiSession.create(settings);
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
