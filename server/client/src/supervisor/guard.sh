# Reads the ids of process groups. At the end of the input, kills them and the groups that they have started.
trap '' HUP INT TERM
groups=' ' members=' ' known=
while read -r id; do groups="$groups$id "; done

examine() { read -r line < "/proc/$1/stat" && set -- ${line%% *} ${line##*) } && id=$1 parent=$3 group=$4 session=$5; }
has() { case $1 in *" $2 "*) ;; *) false ;; esac; }

# /proc may be missing, or belong to another namespace.
if examine self && [ "$id" = $$ ]; then
    while [ "$known" != "$groups" ]; do
        known=$groups
        # A child may be listed before its parent.
        for path in /proc/[0-9]* /proc/[0-9]*; do
            examine "${path#/proc/}" || continue
            if has "$groups" "$group"; then
                members="$members$id:$session "
                # Only the commands of these belong to the program in a new session too.
                case $line in *' (su) '* | *' (runuser) '* | *' (timeout) '*) members="$members$id " ;; esac
            elif [ "$id" = "$group" ] && { has "$members" "$parent:$session" || has "$members" "$parent"; }; then
                groups="$groups$id "
            fi
        done
    done
fi
for id in $groups; do kill -KILL "-$id"; done
