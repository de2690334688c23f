#!/usr/bin/env bash
# Tests each authentication mechanism with valid and invalid credentials, and authorization failures.
#
#   secure.sh SSL_PORT SASL_SSL_PORT SASL_PLAINTEXT_PORT KEYS
#
# Uses kcat, Apache Kafka's tools and, with MILLSTREAM_BIN, Millstream's. The users alice (a super user) and
# eve must exist. TOKEN_URL points to node/issuer.js.
set -u
here=$(cd "$(dirname "$0")" && pwd)
. "$here/checks.sh"
client=secure ssl=$1 sasl_ssl=$2 sasl_plaintext=$3 keys=$4
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
topic=secure-$$-$(date +%s)

# kcat_options PROTOCOL MECHANISM USER PASSWORD
kcat_options() {
  local port=$sasl_ssl
  [ "$1" != SASL_PLAINTEXT ] || port=$sasl_plaintext
  [ "$1" != SSL ] || port=$ssl
  echo "-b 127.0.0.1:$port -X security.protocol=$1 -X ssl.ca.location=$keys/ca.pem"
  if [ "$1" = SSL ]; then echo "-X ssl.certificate.location=$keys/$3.pem -X ssl.key.location=$keys/$3.pem"; else echo "-X sasl.mechanism=$2 -X sasl.username=$3 -X sasl.password=$4"; fi
}

round_trip() {
  local options
  read -r -d '' -a options <<< "$(kcat_options "$@")"
  echo "by $1 $2" > "$scratch/in"
  timeout 20 kcat -P "${options[@]}" -t "$topic" -p 0 -l "$scratch/in" || return 1
  timeout 20 kcat -C -q "${options[@]}" -t "$topic" -p 0 -o -1 -c 1 > "$scratch/out" && same "$scratch/out" "$scratch/in"
}

# rejected PATTERN PROTOCOL MECHANISM USER PASSWORD    Expects kcat to print this error.
rejected() {
  local wanted=$1 options
  shift
  read -r -d '' -a options <<< "$(kcat_options "$@")"
  timeout 20 kcat -L -m 2 "${options[@]}" -t "$topic" > "$scratch/out" 2>&1 < /dev/null
  grep -qi "$wanted" "$scratch/out" || { echo "no '$wanted' in: $(tail -c 500 "$scratch/out")"; return 1; }
}

properties() {
  printf '%s\n' security.protocol=SASL_SSL ssl.truststore.type=PEM "ssl.truststore.location=$keys/ca.pem" sasl.mechanism=SCRAM-SHA-512 \
    "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"$1\" password=\"secret\";" > "$scratch/$1.properties"
}

tool() { timeout 60 "$here/kafka.sh" tool "$1" --bootstrap-server "127.0.0.1:$sasl_ssl" --command-config "$scratch/alice.properties" "${@:2}"; }

tools() {
  tool org.apache.kafka.tools.TopicCommand --list > "$scratch/out" && grep -qx "$topic" "$scratch/out" || return 1
  tool org.apache.kafka.tools.AclCommand --add --allow-principal User:eve --operation Read --topic "$topic" > "$scratch/out" &&
    tool org.apache.kafka.tools.AclCommand --list --topic "$topic" > "$scratch/out" && grep -q 'principal=User:eve, host=\*, operation=READ, permissionType=ALLOW' "$scratch/out"
}

ours() {
  [ -n "${MILLSTREAM_BIN:-}" ] || return 0
  run() { MILLSTREAM_COMMAND_CONFIG=$scratch/$1.properties timeout 20 "$MILLSTREAM_BIN" "${@:2}" -b "127.0.0.1:$sasl_ssl"; }
  run eve consume "$topic" -e > "$scratch/out" && grep -q '^by SSL' "$scratch/out" || return 1
  ! echo no | run eve produce "$topic" 2> "$scratch/out" && grep -qi authorization "$scratch/out"
}

# bearer [FAULT]
bearer() {
  printf '%s\n' security.protocol=SASL_SSL "ssl.truststore.location=$keys/ca.pem" sasl.mechanism=OAUTHBEARER \
    sasl.oauthbearer.{token.endpoint.url="$TOKEN_URL?${1:-}",client.credentials.client.{id=alice,secret=secret}} > "$scratch/bearer.properties"
  timeout 60 "$MILLSTREAM_BIN" topic list -b "127.0.0.1:$sasl_ssl" --command-config "$scratch/bearer.properties" 2>&1 | grep "$([ $# = 0 ] && echo "$topic" || echo invalid_token)"
}

# alerted PATTERN INPUT PORT ARGUMENT ...    Expects OpenSSL's client to receive a TLS alert and exit.
alerted() {
  local input
  rm -f "$scratch/typed" && mkfifo "$scratch/typed" && exec {input}<> "$scratch/typed"
  printf "$2" >&$input
  timeout 20 openssl s_client -connect "127.0.0.1:$3" "${@:4}" <&$input > "$scratch/out" 2>&1
  exec {input}<&-
  grep -i "$1" "$scratch/out" || { tail -c 400 "$scratch/out"; return 1; }
}

# Runs the first sh block of docs/operate/security.md, with its two configuration files, on another port.
docs_walkthrough() (
  port=$("$here/free_port.sh")
  block() { awk -v begin='```'"$1" 'inside && /^```/ { exit } inside; $0 == begin { inside = 1 }' "$here/../../../docs/operate/security.md" | sed "s/9093/$port/"; }
  mkdir "$scratch/new" && ln -s "$(realpath "$MILLSTREAM_BIN")" "$scratch/new/millstream" && cd "$scratch/new" || exit 1
  block toml > broker.toml
  block properties | tee admin.properties | sed s/admin/alice/g > alice.properties
  # Replaces the fixed sleep in the docs by waiting for the port.
  sleep() { until (: <> "/dev/tcp/localhost/$port") 2> /dev/null; do command sleep 0.1; done; }
  export port && export -f sleep
  PATH=$PWD:$PATH timeout 90 bash -ec "trap 'kill \$!; wait' EXIT; $(block sh)" > output && grep -x hello output
)

for mechanism in PLAIN SCRAM-SHA-256 SCRAM-SHA-512; do
  for protocol in SASL_PLAINTEXT SASL_SSL; do check "$mechanism by $protocol" round_trip $protocol $mechanism alice secret; done
  check "$mechanism with a wrong password" rejected 'Authentication failed' SASL_SSL $mechanism alice wrong
  check "$mechanism with an unknown user" rejected 'Authentication failed' SASL_SSL $mechanism nobody secret
done
check "a certificate" round_trip SSL - alice -
check "a certificate from an untrusted CA" rejected 'handshake\|alert' SSL - stranger -
check "a certificate of another trusted authority" round_trip SSL - current -
for name in expired serving; do check "a certificate that is not valid: $name" alerted 'alert' '' "$ssl" -cert "$keys/$name.pem"; done
check "no certificate" alerted 'alert' '' "$ssl"
check "TLS 1.1" alerted 'alert' '' "$sasl_ssl" -tls1_1 -cipher DEFAULT@SECLEVEL=0
check "no permission" rejected 'authorization failed' SASL_SSL PLAIN eve secret
properties alice
properties eve
check "Apache Kafka's tools" tools
check "Millstream's tools, with an ACL" ours
if [ -n "${MILLSTREAM_BIN:-}" ]; then
  check "renegotiation" alerted 'no renegotiation' 'R\n' "$sasl_ssl" -tls1_2
  check "Millstream's tools, with a token" bearer
  for fault in expired audience issuer unsigned forged; do check "a token that is not valid: $fault" bearer $fault; done
  check "the walkthrough in docs/operate/security.md" docs_walkthrough
fi
exit "$((failed > 0))"
