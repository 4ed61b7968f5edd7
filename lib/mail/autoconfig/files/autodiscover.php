<?php
// Written by iwx-mail(8): answers Outlook's autodiscover request. It does not tell whether the account exists.
$request = file_get_contents('php://input', false, null, 0, 65536);
if (stripos($request, '/mobilesync/') !== false // there is no ActiveSync
    || !preg_match('~<(?:\w+:)?EMailAddress>\s*([^<>@\s]{1,200})@([a-z0-9.-]{1,253})\s*</~i', $request, $found)) {
    http_response_code(404);
    exit;
}
$login = htmlspecialchars(html_entity_decode("$found[1]@$found[2]", ENT_QUOTES | ENT_XML1), ENT_XML1);
$protocols = '';
foreach (['IMAP' => 993, 'SMTP' => 465] as $type => $port) {
    $protocols .= "
      <Protocol>
        <Type>$type</Type>
        <Server>mail.$found[2]</Server>
        <Port>$port</Port>
        <LoginName>$login</LoginName>
        <DomainRequired>off</DomainRequired>
        <SPA>off</SPA>
        <SSL>on</SSL>
        <AuthRequired>on</AuthRequired>
      </Protocol>";
}
header('Content-Type: application/xml; charset=utf-8');
echo <<<END
<?xml version="1.0" encoding="UTF-8"?>
<Autodiscover xmlns="http://schemas.microsoft.com/exchange/autodiscover/responseschema/2006">
  <Response xmlns="http://schemas.microsoft.com/exchange/autodiscover/outlook/responseschema/2006a">
    <Account>
      <AccountType>email</AccountType>
      <Action>settings</Action>$protocols
    </Account>
  </Response>
</Autodiscover>

END;
