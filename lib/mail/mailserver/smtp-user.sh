# Postfix asks this script about mail from local programs and mail clients; see its SMTPD_POLICY_README. For a local
# program, it adds a header that names the user, as sendmail(1) does. It also ends the open sessions of an account that
# was suspended, deleted or given a new password. An empty line ends a request. The shell reads byte by byte, so it gets
# only the lines that it needs.

# iwx replaces the file of sessions, so an open descriptor keeps the accounts as they were when the client connected.
begin_session() {
  session="$client $from"
  command exec 3<"$sessions"
}

check_login() {
  [ "$session" = "$client $from" ] || begin_session
  state=$(grep -m 1 -F -- " $login " "$sessions")
  case $?:$login in 1:*@*) state=suspended ;; esac # deleted
  if [ "${state##* }" = suspended ] || [ "$state" != "$(grep -m 1 -F -- " $login " /dev/fd/3)" ]; then
    action='421 4.7.0 This login is no longer valid'
  fi
}

# Prints the UID of the local client. Both ends of its connection have to be on this server. IPv6 addresses are not
# compared, so there it must be the only connection with these ports, because a site can copy them. A socket
# that its owner has closed has no inode, and is listed as root's.
find_user() {
  awk -v client="$client" -v from="$from" -v server="$server" -v to="$to" '
    function pattern(address, port, byte) {
      if (split(address, byte, ".") != 4) return sprintf(".........:%04X$", port) # too long for IPv4
      return sprintf("^%02X%02X%02X%02X:%04X$", byte[4], byte[3], byte[2], byte[1], port)
    }
    BEGIN { from = pattern(client, from); to = pattern(server, to) }
    { sub(/^0000000000000000FFFF0000/, "", $2); sub(/^0000000000000000FFFF0000/, "", $3) }
    $4 != "06" && $2 ~ from && $3 ~ to { uid[$2 " " $3] = $10 ? $8 : "" }
    $4 != "06" && $2 ~ to && $3 ~ from { accepted[$3 " " $2] = 1 }
    END { for (ends in uid) if (ends in accepted) { found++; user = uid[ends] }; if (found == 1) print user }
  ' /proc/self/net/tcp /proc/self/net/tcp6
}

# The unit of Postfix may hide /proc/net. A client that cannot be identified is deferred, and never rejected: it may be
# Postfix itself, which would bounce the message.
name_user() {
  [ -r /proc/self/net/tcp ] || return
  if [ "$looked_up" != "$instance" ]; then
    looked_up=$instance
    user=$(find_user)
    [ "$user" ] || user=$(find_user) # The kernel can skip a socket while others close.
  fi
  case $user:$to in
  "$postfix":*) ;; # an internal hop: the message names its sender already
  ?*:"$forward" | ?*:"$fallback" | ?*:"$programs") action='REJECT This port is internal' ;;
  ?*:25 | ?*:465 | ?*:587 | ????*:*) action="PREPEND Received: by localhost (SMTP, from userid $user); $(date -R)" ;;
  :*) action='DEFER Cannot identify the local sender' ;;
  esac
}

grep --line-buffered -aE '^((protocol_state|client_address|client_port|server_address|server_port|sasl_username|instance)=|$)' | while read -r line; do
  value=${line#*=}
  case $line in
  protocol_state=*) stage=$value ;;
  client_address=*) client=$value ;;
  client_port=*) from=$value ;;
  server_address=*) server=$value ;;
  server_port=*) to=$value ;;
  sasl_username=*) login=$value ;;
  instance=*) instance=$value ;;
  '')
    action=DUNNO
    if [ "$stage" = CONNECT ]; then
      begin_session
    elif [ "$login" ]; then
      check_login
    elif is_local "$client"; then
      name_user
    fi
    printf 'action=%s\n\n' "$action"
    login= ;;
  esac
done
