// Command client_go uses a cluster through client-go, as programs of the ecosystem do, and says whether the cluster
// kept its promises. The Rust test beside this directory starts the cluster, runs this program, and kills and restarts
// processes when the program asks for it.
//
// Status 0 means that every check held; the last line of standard output is "ok" then. Otherwise the first check that
// failed is told on standard error, which holds the client's own log, too.
//
// Reading order: raw.go, requests.go (what each request does), sizes.go (how large messages may be), load.go,
// writer.go, tally.go and keeper.go (what holds while a store is killed), moves.go, splits.go, operators.go and
// routes.go (what holds while regions split and move), timestamps.go (what holds while the coordinator is killed),
// steady.go (a load without errors, while the cluster balances itself), harness.go (how this program asks for that).
//
// For transactions: style.go, transactions.go and locks.go (what each request does), disturbed.go, bank.go and lists.go
// (what holds under faults), large.go (one transaction of 100 MB), replicas.go (reads at followers).
//
// For a user with one prefix: rights.go.
//
// For the bench: rate.go (the modes get, put and update).
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/pingcap/log"
	"github.com/tikv/client-go/v2/config"
	"go.uber.org/zap/zapcore"
)

// deadline ends a run that hangs, a little before the harness would. Nothing else is judged by time.
const deadline = 280 * time.Second

const modes = "raw, compressed, sizes, moves, timestamps, secured, steady, transactions, followers, stale, raw-disturbed, disturbed, large, raw-rights, rights, get, put or update"

func main() {
	endpoints := flag.String("pd", "", "addresses of the coordinator, with commas between them")
	mode := flag.String("mode", "raw", "what to check: "+modes)
	var files certificates
	flag.StringVar(&files.ca, "ca", "", "the authority's certificate, for a cluster with TLS")
	flag.StringVar(&files.cert, "cert", "", "the program's certificate; empty to show none")
	flag.StringVar(&files.key, "key", "", "its key")
	var mix mix
	flag.IntVar(&mix.writers, "writers", writers, "how many workers write and read, for the modes steady, get, put and update")
	flag.IntVar(&mix.reads, "reads", 1, "how many reads follow each write")
	flag.IntVar(&mix.rate, "rate", 0, "most requests of all workers in a second; 0 for no limit")
	flag.Parse()
	if err := run(strings.Split(*endpoints, ","), *mode, files, mix); err != nil {
		fmt.Fprintf(os.Stderr, "FAILED: %v\n", err)
		os.Exit(1)
	}
	fmt.Println("ok")
}

func run(endpoints []string, mode string, files certificates, mix mix) error {
	if err := logToStandardError(); err != nil {
		return err
	}
	config.UpdateGlobal(func(settings *config.Config) {
		settings.Security = config.NewSecurity(files.ca, files.cert, files.key, nil)
	})
	if mode == "steady" {
		// The harness decides how long this load lasts.
		return checkSteady(context.Background(), endpoints, mix)
	}
	if mode == "get" || mode == "put" || mode == "update" {
		return measureRate(context.Background(), endpoints, mode, mix.writers)
	}
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	switch mode {
	case "raw":
		return checkRaw(ctx, endpoints)
	case "compressed":
		return checkCompressed(ctx, endpoints)
	case "sizes":
		return checkSizes(ctx, endpoints)
	case "moves":
		return checkMoves(ctx, endpoints)
	case "timestamps":
		return checkTimestamps(ctx, endpoints)
	case "secured":
		return checkSecured(ctx, endpoints, files)
	case "transactions":
		return checkTransactions(ctx, endpoints)
	case "followers", "stale":
		return checkReplicas(ctx, endpoints, mode == "stale")
	case "raw-disturbed":
		return checkRawDisturbed(ctx, endpoints)
	case "disturbed":
		return checkDisturbed(ctx, endpoints)
	case "raw-rights":
		return checkRawRights(ctx, endpoints)
	case "rights":
		return checkRights(ctx, endpoints)
	case "large":
		return checkLarge(ctx, endpoints)
	default:
		return fmt.Errorf("there is no mode %q: use %s", mode, modes)
	}
}

// logToStandardError leaves standard output to the harness: client-go logs there by default.
func logToStandardError() error {
	sink := zapcore.Lock(os.Stderr)
	logger, properties, err := log.InitLoggerWithWriteSyncer(&log.Config{Level: "info"}, sink, sink)
	if err != nil {
		return err
	}
	log.ReplaceGlobals(logger, properties)
	return nil
}
