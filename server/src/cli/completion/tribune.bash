# Completes the commands and flags of tribune in bash.
_tribune() {
    local line=${COMP_LINE:0:COMP_POINT} words word
    read -ra words <<< "$line"
    [[ $line == *' ' ]] && words+=('')
    COMPREPLY=()
    while read -r word _; do
        # Bash replaces only the text after an equals sign.
        COMPREPLY+=("${word#*=}")
    done < <("$1" completion -suggest -- "${words[@]:1}" 2> /dev/null)
}
complete -o default -F _tribune tribune
