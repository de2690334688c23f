#!/usr/bin/env bash
# Kerberos authentication of kcat and the Java client, with a private KDC and a broker with a GSSAPI listener.
# Needs MILLSTREAM_BIN, krb5kdc, kadmin.local, kinit, and kcat with libsasl2's GSSAPI module.
set -u
here=$(cd "$(dirname "$0")" && pwd)
. "$here/checks.sh"
client=kerberos
scratch=$(mktemp -d)
pids=()
end() {
  local pid
  kill "${pids[@]}" 2> /dev/null
  for pid in "${pids[@]}"; do for _ in $(seq 100); do kill -0 "$pid" 2> /dev/null || break; sleep 0.1; done; done
  rm -rf "$scratch"
}
trap end EXIT
kdc=$("$here/free_port.sh") plain=$("$here/free_port.sh")
gssapi=$("$here/free_port.sh")

mkdir "$scratch/kdc"
cat > "$scratch/krb5.conf" <<CONF
[libdefaults]
 default_realm = MILL.TEST
 dns_lookup_kdc = false
 dns_lookup_realm = false
 dns_canonicalize_hostname = false
 rdns = false
 udp_preference_limit = 1
[realms]
 MILL.TEST = {
  kdc = 127.0.0.1:$kdc
 }
CONF
cat > "$scratch/kdc.conf" <<CONF
[kdcdefaults]
 kdc_listen = 127.0.0.1:$kdc
 kdc_tcp_listen = 127.0.0.1:$kdc
[realms]
 MILL.TEST = {
  database_name = $scratch/kdc/principal
  key_stash_file = $scratch/kdc/stash
 }
CONF
export KRB5_CONFIG=$scratch/krb5.conf KRB5_KDC_PROFILE=$scratch/kdc.conf KRB5CCNAME=$scratch/tickets KRB5RCACHEDIR=$scratch

create_kdc() {
  local name
  kdb5_util create -s -r MILL.TEST -P "$RANDOM$RANDOM" || return 1
  for name in kafka/localhost alice; do
    kadmin.local -q "addprinc -randkey $name" && kadmin.local -q "ktadd -k $scratch/${name//\//-}.keytab $name" || return 1
  done
}

broker() {
  local key="com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab=\"$scratch/$1.keytab\" principal=\"${1/-//}@MILL.TEST\";"
  "$here/broker.sh" start "$scratch/broker" "$plain" "listeners=PLAINTEXT://127.0.0.1:$plain,SASL_PLAINTEXT://localhost:$gssapi" \
    sasl.kerberos.service.name=kafka "listener.name.sasl_plaintext.gssapi.sasl.jaas.config=$key"
}

metadata() { timeout 15 kcat -L -b "localhost:$gssapi" -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=GSSAPI -X sasl.kerberos.service.name=kafka -X sasl.kerberos.kinit.cmd=true > "$scratch/out" 2>&1; }
with_a_ticket() { kinit -k -t "$scratch/alice.keytab" alice && metadata && grep -q '^ 1 brokers:' "$scratch/out"; }
without() { kdestroy && ! metadata; }
by_java() {
  AUTH_LABEL=GSSAPI SECURITY=SASL_PLAINTEXT MECHANISM=GSSAPI SASL_USER=alice KEYTAB=$scratch/alice.keytab \
    timeout 90 "$here/kafka.sh" run Interop "localhost:$gssapi"
}
# The same keytab through a JAAS file, with a krb5.conf whose default realm is not alice's.
broker_of_another_realm() {
  sed 's/default_realm = .*/default_realm = OTHER.TEST/' "$scratch/krb5.conf" > "$scratch/other.conf"
  echo "KafkaServer { com.sun.security.auth.module.Krb5LoginModule required keyTab=\"$scratch/kafka-localhost.keytab\" principal=\"kafka/localhost@MILL.TEST\"; };" > "$scratch/jaas.conf"
  KAFKA_OPTS="-Djava.security.auth.login.config=$scratch/jaas.conf -Djava.security.krb5.conf=$scratch/other.conf" \
    "$here/broker.sh" start "$scratch/other" "$plain" "listeners=PLAINTEXT://127.0.0.1:$plain,SASL_PLAINTEXT://localhost:$gssapi"
}
of_another_realm() { ! with_a_ticket && grep -q 'authentication failed.*alice@MILL.TEST.*default realm is OTHER.TEST' "$scratch/other/server.log"; }
known() { grep -q 'client authenticated.*GSSAPI.*User:alice' "$scratch/broker/server.log"; }

check "the KDC has keys for the broker and the client" create_kdc
krb5kdc -n > "$scratch/kdc.log" 2>&1 &
pids+=($!)
export MILLSTREAM_LOG=debug
pid=$(broker kafka-localhost) || exit 1
pids+=("$pid")
check "a client with a ticket is accepted" with_a_ticket
check "the broker logs its principal" known
check "Java's client writes and reads" by_java
check "a client without a ticket is rejected" without
plain=$("$here/free_port.sh")
gssapi=$("$here/free_port.sh")
pid=$(broker_of_another_realm) || exit 1
pids+=("$pid")
check "the default realm is that of the krb5.conf in KAFKA_OPTS" of_another_realm
exit $((failed > 0))
