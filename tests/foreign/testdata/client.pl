#!/usr/bin/perl
# Perl's own HTTP client against a node: client.pl URL OTHER, where OTHER is the name of another node.
use strict;
use warnings;
use HTTP::Tiny;
use JSON::PP;

my ($url, $other) = @ARGV;
my $http = HTTP::Tiny->new(keep_alive => 1, timeout => 20);

# call makes a call, and returns the status and the decoded answer.
sub call {
  my ($what, $request) = @_;
  my $r = $http->post("$url/v1/call/$what", { content => encode_json($request), headers => { 'Content-Type' => 'application/json' } });
  return ($r->{status}, decode_json($r->{content}), $r);
}

my @cases = (
  ['a peer by name', sub { my ($status, $got) = call("mesh.Ping?peer=$other", {}); $status == 200 && $got->{node} eq $other }],
  ['one owner of a key, whoever is asked', sub {
    my (undef, $first) = call('mesh.Echo?key=alice', 'hello');
    my (undef, $again) = call('mesh.Echo?key=alice', { a => [1, 'two', undef] });
    $first->{data} eq 'hello' && $again->{node} eq $first->{node} && $again->{data}{a}[1] eq 'two';
  }],
  ['an error', sub { my ($status, $got) = call('no.Such?key=k', {}); $status == 501 && $got->{code} eq 'Unimplemented' }],
  ['a mistake', sub { my ($status, $got) = call('mesh.Ping?colour=red', {}); $status == 400 && $got->{detail} =~ /colour/ }],
  ['the members', sub { my $r = $http->get("$url/v1/members"); @{ decode_json($r->{content}) } == 3 }],
);
my $failed = 0;
for (@cases) {
  my ($name, $case) = @$_;
  my $ok = eval { $case->() };
  $failed++ unless $ok;
  print $ok ? "ok $name\n" : "FAIL $name: " . ($@ || 'a wrong answer') . "\n";
}
printf "%d passed, %d failed\n", @cases - $failed, $failed;
exit($failed ? 1 : 0);
