package main

import (
	"context"
	"fmt"
	"math/rand"
	"sort"
	"strconv"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	sessionSeconds = 2
	// The owner of the mutex adds one to this key, by a read and a separate write.
	tallyKey = "tally"
)

// hold is a Lock that has succeeded.
//
// A client can believe that it is the owner after its session has expired, in etcd too. So the times of two holds may
// overlap, and the check goes by revisions: the owner is the caller with the oldest key.
type hold struct {
	key string
	// The revision in the answer of Lock.
	acquired int64
	// The revision of the owner's write under IsOwner; 0 if none is known.
	wrote int64
	// Whether IsOwner has failed, and how long after the call of a renewal that succeeded.
	isLost    bool
	lostAfter time.Duration
}

// mutex records the holds of all contenders.
type mutex struct {
	lock  sync.Mutex
	holds []hold
}

func (m *mutex) worker(servers clients) worker {
	var session *concurrency.Session
	return func(ctx context.Context, rng *rand.Rand) bool {
		bounded, cancel := context.WithTimeout(ctx, 2*patience)
		defer cancel()
		var err error
		if session == nil {
			session, err = openSession(bounded, servers.any(rng))
		}
		if err != nil {
			return false
		}
		isUnlocked := m.contend(bounded, session, rng)
		// A request of unknown outcome may still put or delete the session's key. So the session is left to expire.
		if !isUnlocked {
			session.Orphan()
			session = nil
		}
		return isUnlocked
	}
}

func openSession(ctx context.Context, client *clientv3.Client) (*concurrency.Session, error) {
	lease, err := client.Grant(ctx, sessionSeconds)
	if err != nil {
		return nil, err
	}
	return concurrency.NewSession(client, concurrency.WithLease(lease.ID), concurrency.WithTTL(sessionSeconds))
}

// contend locks, adds one and unlocks. It tells whether all of that has succeeded.
func (m *mutex) contend(ctx context.Context, session *concurrency.Session, rng *rand.Rand) bool {
	client, door := session.Client(), concurrency.NewMutex(session, "lock")
	// The client's mutex then finds its key, and takes it over.
	if rng.Intn(2) == 0 && m.lockAtServer(ctx, session) != nil {
		return false
	}
	if err := door.Lock(ctx); err != nil {
		return false
	}
	held := hold{key: door.Key(), acquired: door.Header().Revision}
	defer func() {
		m.lock.Lock()
		defer m.lock.Unlock()
		m.holds = append(m.holds, held)
	}()
	renewed := time.Now()
	if _, err := client.KeepAliveOnce(ctx, session.Lease()); err != nil {
		return false
	}
	found, err := client.Get(ctx, tallyKey)
	if err != nil {
		return false
	}
	count := 0
	if len(found.Kvs) > 0 {
		count, _ = strconv.Atoi(string(found.Kvs[0].Value))
	}
	// At times the owner stalls for about the life of its session, and then writes as if nothing had happened.
	isStalled := rng.Intn(25) == 0
	if isStalled {
		session.Orphan()
		time.Sleep(sessionSeconds * time.Duration(500+rng.Intn(1500)) * time.Millisecond)
	}
	written, err := client.Txn(ctx).If(door.IsOwner()).Then(clientv3.OpPut(tallyKey, strconv.Itoa(count+1))).Commit()
	if err != nil {
		return false
	}
	if !written.Succeeded {
		held.isLost = true
		held.lostAfter = time.Since(renewed)
		return false
	}
	held.wrote = written.Header.Revision
	return door.Unlock(ctx) == nil && !isStalled
}

// lockAtServer takes the mutex by the service Lock. The messages of that service come only with etcd's server, so two
// others stand in: their first fields have the same numbers and types.
func (m *mutex) lockAtServer(ctx context.Context, session *concurrency.Session) error {
	request := &mvccpb.KeyValue{Key: []byte("lock"), CreateRevision: int64(session.Lease())}
	var answer etcdserverpb.CompactionResponse
	if err := session.Client().ActiveConnection().Invoke(ctx, "/v3lockpb.Lock/Lock", request, &answer); err != nil {
		return err
	}
	m.lock.Lock()
	defer m.lock.Unlock()
	m.holds = append(m.holds, hold{key: "lock/" + leaseName(session.Lease()), acquired: answer.Header.Revision})
	return nil
}

// checkMutex requires that each Lock and each write of an owner happened while the caller had the oldest key, that no
// session ended early, and that the tally has lost no step.
func checkMutex(holds []hold, log []event) error {
	commits := byRevision(within(log, "lock/", "lock0"))
	owners := make([]string, len(commits))
	waiting := map[string]int64{}
	for at, commit := range commits {
		for _, event := range commit {
			delete(waiting, event.key)
			if event.now.exists() {
				waiting[event.key] = event.now.created
			}
		}
		for key, created := range waiting {
			if owners[at] != "" && created == waiting[owners[at]] {
				return fmt.Errorf("%s and %s were both created at %d", key, owners[at], created)
			}
			if owners[at] == "" || created < waiting[owners[at]] {
				owners[at] = key
			}
		}
	}
	ownerAt := func(revision int64) string {
		after := sort.Search(len(commits), func(at int) bool { return commits[at][0].revision > revision })
		if after == 0 {
			return ""
		}
		return owners[after-1]
	}
	for _, held := range holds {
		for _, revision := range []int64{held.acquired, held.wrote} {
			if revision != 0 && ownerAt(revision) != held.key {
				return fmt.Errorf("%+v acted as the owner at %d, when the owner was %q", held, revision, ownerAt(revision))
			}
		}
		if held.isLost && held.lostAfter < sessionSeconds*time.Second {
			return fmt.Errorf("the session of %+v has ended early", held)
		}
	}
	for at, event := range within(log, tallyKey, tallyKey+"\x00") {
		if event.now.value != strconv.Itoa(at+1) {
			return fmt.Errorf("write %d of the tally is %+v: two owners have read the same count", at+1, event)
		}
	}
	return nil
}

func (m *mutex) String() string {
	var wrote, lost int
	for _, held := range m.holds {
		if held.wrote != 0 {
			wrote++
		} else if held.isLost {
			lost++
		}
	}
	return fmt.Sprintf("the mutex: %d holds, %d wrote, %d were refused after their session's end", len(m.holds), wrote, lost)
}
