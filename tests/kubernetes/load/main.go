// Load runs two kube-apiservers on a cluster, and judges their answers while each server of the cluster is killed in
// turn. One apiserver has its watch cache. The other one has none, so each of its pages and watches reaches the etcd
// port. With -manager, it scales a Deployment through an upgrade of the servers instead. With -standby too, it scales
// the Deployment through a switchover and a failover between two sites.
//
// The harness in tests/system/support/foreign.rs kills and restarts the servers. The one in
// tests/system/etcd/kubernetes/sites.rs changes the roles of the sites.
package main

import (
	"bufio"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	writers = 4
	// Only a broken build waits so long.
	patience = 3 * time.Minute
	pause    = 50 * time.Millisecond
)

var answers = bufio.NewReader(os.Stdin)

func main() {
	program := flag.String("program", "", "the path of kube-apiserver")
	manager := flag.String("manager", "", "the path of kube-controller-manager, for the Deployment")
	dir := flag.String("dir", "", "an empty directory for keys and logs")
	listen := flag.String("listen", "", "two free addresses on the loopback interface")
	etcd := flag.String("etcd", "", "the etcd ports")
	servers := flag.String("servers", "", "the servers, as the harness names them")
	standby := flag.String("standby", "", "the etcd ports of a standby")
	certs := flag.String("certs", "", "with -standby, a directory with client.pem, client-key.pem and the authorities in sites.pem")
	flag.Parse()

	addresses, ports := strings.Split(*listen, ","), strings.Split(*etcd, ",")
	if *standby != "" {
		east, west := site{"east", ports}, site{"west", strings.Split(*standby, ",")}
		movers := startMovers(*program, *dir, *certs, addresses, east)
		startManager(*manager, *dir, movers.cached.apiserver)
		createDeployment(movers.cached.apiserver)
		movers.switchOver(west)
		movers.failOver(west, east)
		return
	}
	apiservers := startApiservers(*program, *dir, addresses, func(int) []string {
		return []string{"--etcd-servers=http://" + strings.Join(ports, ",http://"), "--etcd-compaction-interval=5s"}
	})
	if *manager != "" {
		// The manager depends on the watch cache. The Pods are counted at the apiserver that has none.
		startManager(*manager, *dir, apiservers[0])
		scaleThroughUpgrade(apiservers[1], strings.Split(*servers, ","))
		return
	}
	run := &load{history: &history{}, apiservers: apiservers}
	run.start()
	run.awaitProgress()
	for _, server := range strings.Split(*servers, ",") {
		old := run.firstPages()
		ask("kill " + server)
		run.awaitProgress()
		for at, api := range apiservers {
			awaitCompaction(api, old[at])
		}
		ask("restart " + server)
		run.awaitProgress()
		fmt.Printf("%s was killed and restarted: %d changes so far\n", server, run.history.count())
	}
	awaitExpiry(apiservers[0])
	run.finish()
}

type load struct {
	history    *history
	apiservers []*apiserver
	readers    []*reader
	isEnding   atomic.Bool
	working    sync.WaitGroup
}

func (l *load) start() {
	for _, api := range l.apiservers {
		reader := &reader{api: api, history: l.history}
		l.readers = append(l.readers, reader)
		go reader.watch(reader.list())
		l.repeat(func() { reader.list() })
	}
	for id := range writers {
		l.repeat(newWriter(id, l.apiservers, l.history).write)
	}
}

func (l *load) repeat(step func()) {
	l.working.Go(func() {
		for !l.isEnding.Load() {
			step()
			time.Sleep(pause)
		}
	})
}

// awaitProgress waits for new changes, and then for a list and the watch of each apiserver to show them.
func (l *load) awaitProgress() {
	goal := l.history.count() + 150
	await("the writers go on", func() bool { return l.history.count() >= goal })
	newest := l.history.newest()
	for _, reader := range l.readers {
		await(reader.api.name+" lists and watches", func() bool { return reader.hasReached(newest) })
	}
}

func (l *load) firstPages() (pages []page) {
	for _, api := range l.apiservers {
		var first page
		api.must(http.MethodGet, templates+"?limit=1", nil, &first)
		require(first.Metadata.Continue != "", "%s: a first page has no token", api.name)
		pages = append(pages, first)
	}
	return pages
}

func (l *load) finish() {
	l.isEnding.Store(true)
	l.working.Wait()
	for _, reader := range l.readers {
		reader.list()
		await(reader.api.name+" shows the last change", func() bool { return reader.hasReached(l.history.newest()) })
		reader.mutex.Lock()
		l.history.learnDeletes(reader.watches)
	}
	fmt.Println(l.history.summary())
	for _, reader := range l.readers {
		fmt.Println(reader.judge())
	}
}

func ask(request string) {
	fmt.Println("harness: " + request)
	answer, err := answers.ReadString('\n')
	require(answer == "done\n", "the harness answers %q (%v)", answer, err)
}

func await(what string, holds func() bool) {
	for deadline := time.Now().Add(patience); !holds(); time.Sleep(pause) {
		require(time.Now().Before(deadline), "waited in vain: %s", what)
	}
}

func require(holds bool, format string, values ...any) {
	if !holds {
		log.Fatalf(format, values...)
	}
}

func check(err error) {
	require(err == nil, "%v", err)
}
