package main

import (
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"time"
)

// An apiserver needs only a few seconds to fill a cache anew.
const cachePatience = time.Minute

// A site is a cluster, with its name for the harness and its etcd ports.
type site struct {
	name  string
	ports []string
}

// A mover is an apiserver whose balancer can move it to another site.
type mover struct {
	*apiserver
	*balancer
}

// movers are both apiservers. The manager works at the cached one, and the uncached one shows the store.
type movers struct {
	cached, uncached mover
}

// startMovers starts the apiservers at a site. The directory certs has the files of their TLS.
func startMovers(program, dir, certs string, addresses []string, at site) movers {
	balancers := []*balancer{startBalancer(at), startBalancer(at)}
	apiservers := startApiservers(program, dir, addresses, func(index int) []string {
		// A compaction by an apiserver would make a stale cache list again, and so hide the fault.
		return []string{"--etcd-servers=https://" + balancers[index].address, "--etcd-compaction-interval=0",
			"--etcd-cafile=" + filepath.Join(certs, "sites.pem"),
			"--etcd-certfile=" + filepath.Join(certs, "client.pem"),
			"--etcd-keyfile=" + filepath.Join(certs, "client-key.pem")}
	})
	return movers{cached: mover{apiservers[0], balancers[0]}, uncached: mover{apiservers[1], balancers[1]}}
}

// switchOver scales the Deployment all the time, while the standby becomes the primary.
func (m movers) switchOver(standby site) {
	scaler := startScaler(m.uncached.apiserver)
	scaler.awaitScalings("before the switchover")
	ask("switchover " + standby.name)
	m.cached.moveTo(standby)
	m.uncached.moveTo(standby)
	scaler.awaitScalings("after the switchover")
	scaler.stop()
	m.awaitEqualCaches("after the switchover")
}

// failOver promotes the standby while the cached apiserver and the manager go on at the old primary. The watches of
// that apiserver then resume at revisions that lie above the new primary's changes.
func (m movers) failOver(primary, standby site) {
	atOld, atNew := m.cached.apiserver, m.uncached.apiserver
	for _, name := range []string{"changed-at-old", "changed-at-new", "deleted-at-old", "deleted-at-new"} {
		createTemplate(atOld, name, "copied")
	}
	scaler := startScaler(atOld)
	scaler.awaitScalings("before the failover")
	ask("break " + standby.name)
	createTemplate(atOld, "created-at-old", "lost")
	ask("failover " + standby.name)

	m.uncached.moveTo(standby)
	setReplicas(atNew, 4)
	atNew.must(http.MethodDelete, templates+"/deleted-at-new", nil, nil)
	createTemplate(atNew, "created-at-new", "new")
	newest := updateTemplate(atNew, "changed-at-new", "new")

	scaler.awaitScalings("at the old primary")
	// The manager waits five minutes for the event of a Pod that it has created. So the manager must be at rest before
	// the fence can lose such an event.
	scaler.stop()
	scale(atOld, 9)
	atOld.must(http.MethodDelete, templates+"/deleted-at-old", nil, nil)
	m.passRevision(newest)

	ask("fence " + primary.name)
	m.cached.moveTo(standby)
	expected := map[string]string{"changed-at-old": "copied", "deleted-at-old": "copied",
		"changed-at-new": "new", "created-at-new": "new"}
	stored := texts(atNew)
	require(maps.Equal(stored, expected), "the new primary has %v, and not %v", stored, expected)
	m.awaitEqualCaches("after the failover")
	awaitReplicas(atNew, 4)
	scaler = startScaler(atNew)
	scaler.awaitScalings("after the failover")
	scaler.stop()
	m.awaitEqualCaches("at the end")
}

// passRevision writes at the old primary, until the cache has seen a revision above one of the new primary. The cache's
// revision is then also above the point up to which the failover has compacted.
func (m movers) passRevision(revision version) {
	var last version
	for turn := 0; last <= revision; turn++ {
		require(turn < int(patience/time.Second), "the old primary's revision %d stays below %d", last, revision)
		time.Sleep(time.Second)
		last = updateTemplate(m.cached.apiserver, "changed-at-old", fmt.Sprint("lost ", turn))
	}
	await("the cache has the last lost write", func() bool {
		return versions(m.cached.apiserver, templates+fromCache)["changed-at-old"] == last
	})
	fmt.Printf("the cache has the old primary's revision %d, and the new primary's last write has %d\n", last, revision)
}

// awaitEqualCaches fails unless the caches come to have the objects of the store, each with its resource version.
func (m movers) awaitEqualCaches(when string) {
	deadline := time.Now().Add(cachePatience)
	for _, path := range []string{templates, deployments, replicaSets, pods} {
		await("the cache of "+path+" equals the store", func() bool {
			cached, stored := versions(m.cached.apiserver, path+fromCache), versions(m.uncached.apiserver, path)
			isEqual := maps.Equal(cached, stored)
			require(isEqual || time.Now().Before(deadline),
				"the cache of %s is stale %s:\ncache: %v\nstore: %v", path, when, cached, stored)
			return isEqual
		})
	}
	fmt.Println("the caches equal the store " + when)
}

// With this query, an apiserver lists its cache, and does not ask the store.
const fromCache = "?resourceVersion=0"

// versions lists the names of objects, with their resource versions.
func versions(api *apiserver, path string) map[string]version {
	found := map[string]version{}
	for _, item := range items(api, path) {
		found[item.Metadata.Name] = item.Metadata.Version
	}
	return found
}

// texts lists the names of the pod templates, with their texts.
func texts(api *apiserver) map[string]string {
	found := map[string]string{}
	for _, item := range items(api, templates) {
		found[item.Metadata.Name] = item.Metadata.Annotations["text"]
	}
	return found
}

func items(api *apiserver, path string) []object {
	var listed page
	api.must(http.MethodGet, path, nil, &listed)
	return listed.Items
}

func createTemplate(api *apiserver, name, text string) {
	api.must(http.MethodPost, templates, newObject(name, text, 0), nil)
}

func updateTemplate(api *apiserver, name, text string) version {
	var written object
	api.must(http.MethodPut, templates+"/"+name, newObject(name, text, 0), &written)
	return written.Metadata.Version
}
