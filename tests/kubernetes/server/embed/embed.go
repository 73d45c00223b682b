// Package embed stands in for the package with which the storage tests of Kubernetes start an etcd. It starts the
// program that the variable RAFTYARD names, with an empty directory. So the tests run unchanged, each on a cluster of
// its own.
package embed

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"time"
)

// Only a broken server needs so long for its start.
const startTimeout = time.Minute

// Config has the fields that the tests set. Only Dir has an effect.
type Config struct {
	Dir string

	ListenClientUrls, AdvertiseClientUrls []url.URL
	ListenPeerUrls, AdvertisePeerUrls     []url.URL
	Name, InitialCluster                  string
	UnsafeNoFsync                         bool
	QuotaBackendBytes                     int64
	WatchProgressNotifyInterval           time.Duration
	ZapLoggerBuilder                      any
	ClientTLSInfo                         plainText
}

type plainText struct{}

func (plainText) ClientConfig() (*tls.Config, error) { return nil, nil }

func NewConfig() *Config                             { return &Config{} }
func NewZapLoggerBuilder(any) any                    { return nil }
func (*Config) InitialClusterFromName(string) string { return "" }

// Etcd is a running server. It is also its own Server and its own Cluster.
type Etcd struct {
	Server *Etcd

	url     string
	process *os.Process
	ended   chan struct{}
	failure chan error
}

var etcdURL = regexp.MustCompile(`etcd's clients at (\S+),`)

// greeting takes the server's output, and sends the URL of the etcd port.
type greeting struct {
	text []byte
	url  chan string
}

func (greeting *greeting) Write(text []byte) (int, error) {
	greeting.text = append(greeting.text, text...)
	if match := etcdURL.FindSubmatch(greeting.text); match != nil {
		greeting.text = nil
		greeting.url <- string(match[1])
	}
	return len(text), nil
}

// StartEtcd returns when the etcd port is healthy. The server chooses that port: the tests have closed the port of
// their Config, so another socket may have it now.
func StartEtcd(config *Config) (*Etcd, error) {
	command := exec.Command(os.Getenv("RAFTYARD"), "server", "--single", "--etcd-addr", "127.0.0.1:0",
		"--addr", "127.0.0.1:0", "--status-addr", "127.0.0.1:0", "--data-dir", filepath.Join(config.Dir, "data"))
	// A test that panics or runs out of time closes nothing.
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var log bytes.Buffer
	urls := make(chan string, 1)
	command.Stdout, command.Stderr = &greeting{url: urls}, &log
	if err := command.Start(); err != nil {
		return nil, fmt.Errorf("the program in RAFTYARD does not start: %w", err)
	}
	etcd := &Etcd{process: command.Process, ended: make(chan struct{}), failure: make(chan error, 1)}
	etcd.Server = etcd
	go func() {
		err := command.Wait()
		if command.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
			etcd.failure <- fmt.Errorf("the server has ended by itself (%v):\n%s", err, &log)
		}
		close(etcd.failure)
		close(etcd.ended)
	}()
	deadline := time.After(startTimeout)
	for etcd.url == "" || !etcd.isHealthy() {
		select {
		case etcd.url = <-urls:
		case err := <-etcd.failure:
			return nil, fmt.Errorf("no healthy etcd port: %w", err)
		case <-deadline:
			etcd.Close()
			return nil, fmt.Errorf("no healthy etcd port after %v:\n%s", startTimeout, &log)
		case <-time.After(20 * time.Millisecond):
		}
	}
	return etcd, nil
}

func (etcd *Etcd) isHealthy() bool {
	client := http.Client{Timeout: startTimeout}
	answer, err := client.Get(etcd.url + "/health")
	if err != nil {
		return false
	}
	defer answer.Body.Close()
	return answer.StatusCode == http.StatusOK
}

// Close kills the server, and waits for its end.
func (etcd *Etcd) Close() {
	// It fails if the server has ended, which Err reports.
	_ = etcd.process.Kill()
	<-etcd.ended
}

func (etcd *Etcd) Stop()                { etcd.Close() }
func (etcd *Etcd) Err() <-chan error    { return etcd.failure }
func (etcd *Etcd) Cluster() *Etcd       { return etcd }
func (etcd *Etcd) ClientURLs() []string { return []string{etcd.url} }

func (*Etcd) ReadyNotify() <-chan struct{} {
	ready := make(chan struct{})
	close(ready)
	return ready
}
