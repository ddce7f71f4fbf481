#!/bin/sh
# This script generates the test files in this directory in the same way as common certificate scripts.
# The keys protect nothing, and the certificates are valid for 100 years.
# The script needs OpenSSL 3.0, whose `x509 -req` writes a version 1 certificate unless it receives extensions.
set -eu
ec='-newkey ec -pkeyopt ec_paramgen_curve:P-256'
# usage: root NAME ARGUMENTS...
root() {
  name=$1
  shift
  faketime 2020-01-01 openssl req -x509 -nodes -days 36500 -subj "/CN=$name" -keyout "$name.key" -out "$name.crt" "$@"
}
# usage: issue NAME ISSUER EXTENSIONS ARGUMENTS...
# This function writes the key, the certificate and the issuer's certificate to NAME.pem.
issue() {
  name=$1 issuer=$2 extensions=$3
  shift 3
  printf '%b\n' "$extensions" >extensions
  openssl req -new -nodes $ec -subj "/CN=$name" -keyout "$name.key" |
    faketime 2020-01-01 openssl x509 -req -days 36500 -CA "$issuer.crt" -CAkey "$issuer.key" -set_serial 2 -out "$name.crt" \
      ${extensions:+-extfile extensions} "$@"
  cat "$name.key" "$name.crt" "$issuer.crt" >"$name.pem"
}
root shop $ec
root stranger $ec
root p521 -newkey ec -pkeyopt ec_paramgen_curve:P-521
root pinned $ec -addext basicConstraints=critical,CA:FALSE
cat pinned.key pinned.crt >pinned.pem
issue localhost shop ''
issue middle shop basicConstraints=CA:TRUE
issue below-middle middle ''
issue foreign stranger ''
issue by-a-client localhost ''
issue by-pinned pinned basicConstraints=CA:FALSE
issue old-by-pinned pinned ''
issue by-p521 p521 basicConstraints=CA:FALSE
issue sha1 shop basicConstraints=CA:FALSE -sha1
issue server-only shop 'extendedKeyUsage=serverAuth\nsubjectAltName=DNS:localhost'
cat shop.crt pinned.crt localhost.crt p521.crt >trust.pem
openssl pkcs8 -topk8 -v2 des3 -in localhost.key -passout pass:of-key | cat - localhost.crt >des3.pem
openssl pkcs8 -topk8 -v2 camellia-128-cbc -in localhost.key -passout pass:of-key | cat - localhost.crt >camellia.pem
rm -f keytool.p12
keytool -genkeypair -keyalg EC -groupname secp384r1 -dname CN=localhost -startdate 2020/01/01 -validity 36500 \
  -keystore keytool.p12 -storepass of-store
rm ./*.key ./*.crt extensions middle.pem
