#!/usr/bin/env bash
# Takes a fresh server at the address $1 through etcd's Auth API, and prints each command with its answer. The output
# has no revision, id or time, so it is the same at etcd and at our port.
set -u
export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=$1 ETCDCTL_COMMAND_TIMEOUT=60s ETCDCTL_DIAL_TIMEOUT=60s
login=()

# The next commands log in with NAME:PASSWORD, or not at all.
as() { login=(${1:+--user "$1"}); }

ask() { timeout 60 etcdctl "${login[@]}" "$@"; }

# Of the client's log, only the codes of gRPC stay.
plain() {
    sed -E -e '/^\{"level"/ { s/.*rpc error: (code = [A-Za-z]+).*/\1/; t; d }' \
        -e 's/\b[0-9a-f]{16}\b/ID/g; s/remaining\([0-9]+s\)/remaining/' | uniq
}

run() {
    { echo "\$ ${login[1]:-nobody}: $*"; ask "$@" 2>&1; echo "status $?"; } | plain
}

# A compare, a request for its success, and one for its failure.
txn() {
    printf '%s\n\n' "$@" | run txn
    echo "for $1 ? $2 : $3" | plain
}

# A watch that is allowed does not end by itself.
first_event() {
    echo "\$ ${login[1]}: watch $*"
    exec 3< <(exec timeout 60 etcdctl "${login[@]}" watch --rev "$revision" "$@" 2>&1)
    head -n 3 <&3
    kill $!
}

# Users and roles, while rights are off.
run auth enable
run user add root:secret
run user add anna:first
run user add anna:again
run user add ben:other
run user add robot --no-password
run user get nobody
run user delete nobody
run user passwd nobody --interactive=false <<<none
run role add shop
run role add shop
run role add spare
run role get none
run role delete none
run role grant-permission shop readwrite shop/ --prefix
run role grant-permission shop read news/a news/m
run role grant-permission shop read news/m news/t
run role grant-permission shop read inbox
run role grant-permission shop write inbox
run role grant-permission shop read x --from-key
run role grant-permission none read a
run role revoke-permission shop absent
run role get shop
run role list
run user grant-role anna spare
run user grant-role anna shop
run user grant-role anna shop
run user grant-role anna none
run user grant-role nobody shop
run user revoke-role ben shop
run user get anna --detail
run user list
for key in bank/gold news/b news/n news/z zoo; do run put $key "value of $key"; done
as anna:wrong
run get bank/gold
as
run auth enable

# Logins.
run get shop/a
run put shop/a 1
run user list
run auth disable
for name in anna:wrong nobody:wrong ben:other; do
    as $name
    run get shop/a
done

# Keys.
as anna:first
revision=$(ask put shop/a 1 -w fields | sed -n 's/^"Revision" : //p')
run put shop/a 2 --prev-kv
run get shop/ --prefix
run get shop/absent
run get shop --prefix
run get shop/ --from-key
run get '' --prefix --keys-only
run get bank/gold
run get bank/absent
run get news/a news/t
run get news/a news/u
run get y --from-key
run put news/b changed
run put inbox letter
run put inbox letter --prev-kv
run get inbox
run del inbox --prev-kv
run del inbox
run del bank/ --prefix
txn 'value("shop/a") = "2"' 'put shop/b 3' 'get news/b'
txn 'value("shop/a") = "0"' 'put shop/b 4' 'get news/b'
txn 'value("bank/gold") = "0"' 'put shop/b 5' 'get shop/b'
txn 'value("shop/a") = "2"' 'put shop/b 6' 'get bank/gold'
txn 'value("shop/a") = "2"' 'put inbox letter --prev-kv' 'get shop/b'
run get shop/b

# Watches.
first_event shop/ --prefix
run watch bank/gold
run watch shop --prefix
run watch inbox

# Leases.
lease=$(ask lease grant 600 | cut -d ' ' -f 2)
run put shop/leased 1 --lease "$lease"
run put bank/leased 1 --lease "$lease"
run lease keep-alive --once "$lease"
run lease timetolive --keys "$lease"
run lock shop/lock echo locked
run lock bank/lock echo locked
as root:secret
run role add bank
run role grant-permission bank readwrite bank/ --prefix
run user grant-role ben bank
as ben:other
run get bank/gold
run lease timetolive "$lease"
run lease timetolive --keys "$lease"
run lease keep-alive --once "$lease"
run put bank/leased 1 --lease "$lease"
txn 'version("bank/leased") = "0"' "put bank/leased 1 --lease $lease" 'get bank/gold'
run lease revoke "$lease"
as anna:first
run lease revoke "$lease"
run get shop/leased

# A user sees only itself, and changes nothing.
run user get anna
run role get shop
run user get ben
run role get bank
run user list
run role list
run user add eve:new
run user grant-role anna root
run role grant-permission shop read bank/gold
run user passwd anna --interactive=false <<<own
run compaction 1
run auth disable

# Changes, while rights are on.
as root:secret
run auth enable
run user get root
run user delete root
run user revoke-role root root
run role delete root
run user passwd anna --interactive=false <<<second
run role revoke-permission shop shop/ --prefix
run role delete spare
run user get anna
run user delete ben
for name in ben:other anna:first anna:second; do
    as $name
    run get news/b
done
run get shop/a
as root:secret
run user revoke-role anna shop
as anna:second
run get news/b
as root:secret
run auth disable
as
run get '' --prefix
run user list
run role list
