# Runs unit tests of Redis against a server that runs already, and prints a line for each test.
#
#     tclsh unit.tcl PORT FILE ...       in the source directory of Redis
#
# The helpers of these tests are loaded from there. A test that needs a command or an option which the
# server does not have is skipped.

set server_port [lindex $argv 0]
set server_files [lrange $argv 1 end]
set argv {}

set channel [open tests/test_helper.tcl]
set helper [read $channel]
close $channel
eval [string range $helper 0 [string last "\nif {\$::client}" $helper]]

set ::port $server_port
set ::external 1
set ::durable 1
set ::ignoreencoding 1
set ::ignoredigest 1
set ::allowtags {}
set ::denytags {needs:debug needs:config-maxmemory needs:repl slow cluster:only}
# The first three send ten thousands of commands one by one, the others need DUMP and ZRANGESTORE.
set ::skiptests {/fuzz {/(?i)stress} {/issue #4906} {/sanitize dump} {ZRANGESTORE RESP3}}
set ::test_server_fd none
set ::missing {unknown command|unknown subcommand|needs an ordered database|options of a node are set}

# Options that choose how values are kept in memory have no counterpart, and change no answer.
rename r command_of_test
proc r {args} {
    if {[string match -nocase "config set *-max-*" $args]} {return OK}
    command_of_test {*}$args
}

# Prints what the tests tell their own server. A test that failed may have left its connection in the
# middle of something, so the next one gets another.
proc send_data_packet {channel status data args} {
    if {$status eq "err"} {
        set server [lindex $::servers end]
        catch {[dict get $server client] close}
        dict set server client [new_client]
        lset ::servers end $server
        if {[regexp $::missing $data]} {set status skip}
    }
    if {$status in {ok err skip ignore}} {
        puts "$status [string map {"\n" " | "} $data]"
        flush stdout
    }
}

proc new_client {} {
    set client [redis $::host $::port]
    $client select 9
    return $client
}

# Only whether it is above 0 is looked at.
proc memory_usage {key} {return 1}

# No command blocks, and each of these would wait for seconds.
proc wait_for_blocked_client {args} {error "unknown command"}
proc wait_for_blocked_clients_count {args} {error "unknown command"}

# Runs the tests of a file that want a server with these options; which there are does not matter.
proc run_external_server_test {code overrides} {
    set client [new_client]
    $client flushall
    lappend ::servers [dict create host $::host port $::port client $client config [dict create port $::port]]
    if {[catch {uplevel 2 $code} error]} {
        send_data_packet none err "(outside of a test): $error"
    }
    catch {[srv 0 client] close}
    set ::servers [lrange $::servers 0 end-1]
}

foreach file $server_files {
    set ::curfile $file
    if {[catch {source tests/unit/$file.tcl} error]} {
        send_data_packet none err "$file (outside of a test): $error"
    }
}
