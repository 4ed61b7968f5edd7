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

# Ports alone do not identify a client: a site can copy those of another connection. So both ends have to be on this
# server, and only one such connection may have the ports. The unit of Postfix may hide /proc/net.
name_user() {
  [ -r /proc/self/net/tcp ] || return
  if [ "$looked_up" != "$instance" ]; then
    looked_up=$instance
    user=$(awk -v from="$(printf ':%04X' "$from")" -v to="$(printf ':%04X' "$to")" '
      { sub(/^0000000000000000FFFF0000/, "", $2); sub(/^0000000000000000FFFF0000/, "", $3) }
      $4 != "06" && $2 ~ from "$" && $3 ~ to "$" { uid[$2 " " $3] = $4 == "01" ? $8 : "" }
      $4 != "06" && $2 ~ to "$" && $3 ~ from "$" { accepted[$3 " " $2] = 1 }
      END { for (ends in uid) if (ends in accepted) { found++; user = uid[ends] }; if (found == 1) print user }
    ' /proc/self/net/tcp /proc/self/net/tcp6)
  fi
  case $user:$to in
  "$postfix":*) ;; # an internal hop: the message names its sender already
  *:"$forward") action='REJECT This port is internal' ;;
  ?*:25 | ?*:465 | ?*:587 | ????*:*) action="PREPEND Received: by localhost (SMTP, from userid $user); $(date -R)" ;;
  :*) action='DEFER Cannot identify the local sender' ;;
  esac
}

grep --line-buffered -aE '^((protocol_state|client_address|client_port|server_port|sasl_username|instance)=|$)' | while read -r line; do
  value=${line#*=}
  case $line in
  protocol_state=*) stage=$value ;;
  client_address=*) client=$value ;;
  client_port=*) from=$value ;;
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
